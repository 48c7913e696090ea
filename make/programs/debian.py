"""Unpack Debian packages into a directory. This needs no root, runs no package script and starts no service.

Versions are not locked, because they must match the system's libraries and Debian removes superseded ones.
apt verifies each package against the distribution's signed index.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_SETTINGS = """\
Dir::State::Lists "{state}/lists";
Dir::State::status "{installed}";
Dir::Cache "{state}";
Dir::Cache::pkgcache "pkgcache.bin";
Dir::Log "{state}";
Acquire::Languages "none";
Acquire::Retries "5";
APT::Sandbox::User "root";  // do not switch to a user who cannot write to this directory
#clear APT::Update;  // hooks that maintain the system's own state
"""


def install(packages: list[str], prefix: Path, command: str) -> None:
    """Unpack packages and the libraries that the system lacks, and create `prefix/bin/command`."""
    (prefix / "bin").mkdir(parents=True)
    _unpack(packages, prefix, r"lib\S+", installed="/var/lib/dpkg/status")
    _write_launcher(prefix, command)


def unpack_with_dependencies(packages: list[str], prefix: Path, pattern: str) -> None:
    """Unpack packages and each dependency whose name matches `pattern`, even if the system has it."""
    prefix.mkdir(exist_ok=True)
    _unpack(packages, prefix, pattern, installed=os.devnull)


def _unpack(packages: list[str], prefix: Path, pattern: str, installed: str) -> None:
    try:
        with _downloaded(packages, pattern, installed) as archives:
            for archive in archives:
                subprocess.run(["dpkg-deb", "--extract", archive, prefix], check=True)
    except (FileNotFoundError, subprocess.CalledProcessError) as error:
        shutil.rmtree(prefix)
        sys.exit(f"{error}\nCould not get {prefix.name} from apt. Install it yourself, and put it on PATH.")


@contextmanager
def _downloaded(packages: list[str], pattern: str, installed: str) -> Iterator[list[Path]]:
    with tempfile.TemporaryDirectory() as state:
        Path(state, "lists/partial").mkdir(parents=True)
        Path(state, "apt.conf").write_text(_SETTINGS.format(state=state, installed=installed))

        def apt(*arguments: str) -> str:
            return subprocess.check_output(
                ["apt-get", "-qq", "-c", "apt.conf", *arguments], cwd=state, text=True
            )

        apt("update")
        plan = apt("satisfy", "--simulate", "--no-install-recommends", *packages)
        apt("download", *packages, *re.findall(rf"(?m)^Inst ({pattern}) ", plan))
        yield list(Path(state).glob("*.deb"))


def _write_launcher(prefix: Path, command: str) -> None:
    # Prefer the program in /usr/lib: its script in /usr/bin has absolute paths.
    program = [*prefix.glob(f"usr/lib/*/{command}"), *prefix.glob(f"usr/*bin/{command}")][0]
    libraries = sorted({str(library.parent) for library in prefix.rglob("lib*.so*")})
    variables = [f"LD_LIBRARY_PATH={':'.join(libraries)}"]
    if (prefix / "usr/share/fonts").exists():
        variables.append(f"FONTCONFIG_FILE={shutil.copy(Path(__file__).with_name('fonts.conf'), prefix)}")
    launcher = prefix / "bin" / command
    launcher.write_text(f'#!/bin/sh\nexec {shlex.join(["env", *variables, str(program)])} "$@"\n')
    launcher.chmod(0o755)
