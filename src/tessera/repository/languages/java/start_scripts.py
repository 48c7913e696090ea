"""Record the tests of `./mvnw` and `./gradlew`, for which nothing on PATH can stand in.

Both start `$JAVA_HOME/bin/java`. So in a project that has one of them, that variable names a directory of
links to the real JDK's files, with a script in place of `java`. The build itself gets the original value.
"""

from __future__ import annotations

import os
import shlex
import shutil
from pathlib import Path
from typing import Final

from tessera.repository import untrusted_files
from tessera.repository.languages.java import gradle, maven
from tessera.repository.languages.language import Observed, Observer
from tessera.repository.runners.wrappers import Addition, Wrapper

# The names under which the real `java` is wrapped.
_MAVEN: Final = "java-for-maven"
_GRADLE: Final = "java-for-gradle"
WRAPPERS: Final = {_MAVEN: Wrapper(maven.run), _GRADLE: Wrapper(gradle.run)}
_SCRIPTS: Final = [f"{'*/' * depth}{name}" for depth in range(3) for name in ("mvnw", "gradlew")]
_JDK: Final = "tessera-jdk"
_JAVA: Final = """\
#!/bin/sh
case " $* " in
*" -Dmaven.multiModuleProjectDirectory="*) name={maven} ;;
*" -Dorg.gradle.appname="*) name={gradle} ;;
*) exec {directory}/java/{maven} "$@" ;;
esac
PATH=$PATH:{directory}/java exec {directory}/bin/$name "$@"
"""
_REAL_JAVA: Final = """\
#!/bin/sh
{restore}
PATH=${{PATH%:{directory}/java}}
exec {java} "$@"
"""


def observe(command: Observed) -> Observer:
    """Create the directory of links, and return the files and the variable that lead to `WRAPPERS`."""
    original = command.env.get("JAVA_HOME", "")
    java = shutil.which("java", path=f"{original}/bin" if original else command.env.get("PATH"))
    if not (java and any(path for pattern in _SCRIPTS for path in command.root.glob(pattern))):
        return Observer()
    real = Path(original) if original else Path(java).resolve().parents[1]
    private = command.directory.parents[1]
    jdk = command.directory.with_name(_JDK)
    # An addition can only precede the variable's value, so that is repeated below the directory.
    home = jdk.relative_to(private) / os.path.normpath(f"/{original}").lstrip("/")
    untrusted_files.remove(private, jdk.relative_to(private))
    for path in (*real.glob("*"), *real.glob("bin/*")):
        if path != real / "bin":
            untrusted_files.link(private, home / path.relative_to(real), path)
    untrusted_files.link(private, home / "bin/java", command.directory / "java/java")
    directory = shlex.quote(str(command.directory))
    restore = f"JAVA_HOME={shlex.quote(original)}" if original else "unset JAVA_HOME"
    start = os.fsencode(_REAL_JAVA.format(restore=restore, directory=directory, java=shlex.quote(java)))
    script = _JAVA.format(maven=_MAVEN, gradle=_GRADLE, directory=directory)
    files = {"java/java": os.fsencode(script)}
    for name, wrapper in WRAPPERS.items():
        files |= {f"java/{name}": start, f"bin/{name}": wrapper.script(__name__.rpartition(".")[0])}
    return Observer(files, [Addition("JAVA_HOME", str(jdk), "/")])
