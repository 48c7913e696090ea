"""Pass the downloads of Maven and Gradle from the check's sandbox to later ones.

Unlike other tools, they cannot share a directory. Maven keeps its downloads together with what `mvn install`
has built, so a check could pass with another commit's build. Gradle asks for a cache's lock through
localhost, which each sandbox has for itself. So every sandbox starts with its own copy of the downloads.
"""

from __future__ import annotations

import os
import posixpath
import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.system.file_lock import locked
from tessera.repository import untrusted_files
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.sandbox import package_settings

ORIGINS_BYTES_MAX: Final = 100_000
_KEPT: Final = "java-downloads"  # in the state directory
_COMPLETE: Final = "complete"  # a file that exists only while the copy is consistent
_MAVEN_REPOSITORY: Final = ".m2/repository"
_ORIGINS: Final = "_remote.repositories"  # has a line `FILE>REPOSITORY=` for each file beside it
_ONLY_DOWNLOADS: Final = (".m2/wrapper/dists", ".gradle/wrapper/dists", ".gradle/caches/modules-2")
_TRANSIENT: Final = (".lock", ".lck", ".part", "gc.properties")


def provide(state: Path, home: Path) -> None:
    """Copy the kept downloads into a new home directory, in which no command has run."""
    kept = state / _KEPT
    if not kept.exists():
        return
    with locked(kept.with_suffix(".lock")):
        for name in (_MAVEN_REPOSITORY, *_ONLY_DOWNLOADS) if (kept / _COMPLETE).exists() else ():
            is_free = not os.path.lexists(home / name)  # otherwise the user has shared their own
            if (kept / name).exists() and is_free and untrusted_files.make_parents(home, name):
                shutil.copytree(kept / name, home / name)


def keep(state: Path, home: Path, real_home: Path) -> None:
    """Store what has been downloaded into a sandbox's `home`. The user's `real_home` names their mirrors."""
    names = [name for directory in _ONLY_DOWNLOADS for name in untrusted_files.files(home, directory)]
    names = [name for name in names if not name.endswith(_TRANSIENT)]
    names += _maven_releases(home, real_home)
    if not names:
        return
    kept = state / _KEPT
    with suppress(OSError), locked(kept.with_suffix(".lock")):
        if not (kept / _COMPLETE).exists():
            remove_tree(kept)
        (kept / _COMPLETE).unlink(missing_ok=True)
        for name in names:
            _update(home, name, kept / name)
        (kept / _COMPLETE).touch()


def _maven_releases(home: Path, real_home: Path) -> Iterator[str]:
    """Yield the files of the releases that came from Maven Central or from the user's own servers.

    Any other repository may be a directory of the project, whose files differ between commits.
    """
    settings = package_settings.parse_xml(package_settings.text_of(real_home / package_settings.MAVEN))
    servers = (each for each in settings.iter() if each.findtext("url", "").strip().startswith("http"))
    trusted = {"central", *(server.findtext("id", "central").strip() for server in servers)}
    for name in untrusted_files.files(home, _MAVEN_REPOSITORY):
        directory, file = posixpath.split(name)
        if file != _ORIGINS or directory.endswith("SNAPSHOT"):
            continue
        text = os.fsdecode(untrusted_files.read(home, name, ORIGINS_BYTES_MAX) or b"")
        origins = re.findall(r"(?m)^([^#/\n]+)>(.*)=$", text)  # an installed file has no repository
        if origins and all(repository in trusted for _, repository in origins):
            present = set(untrusted_files.names(home, directory))
            yield from (f"{directory}/{each}" for each in present & {_ORIGINS, *dict(origins)})


def _update(home: Path, name: str, copy: Path) -> None:
    with untrusted_files.open_file(home, name) as source:
        status = os.fstat(source.fileno())
        if copy.exists() and copy.stat().st_mtime_ns == status.st_mtime_ns:
            return
        copy.parent.mkdir(parents=True, exist_ok=True)
        with copy.open("wb") as target:
            shutil.copyfileobj(source, target)
    copy.chmod(0o600 | status.st_mode & 0o100)
    os.utime(copy, ns=(status.st_atime_ns, status.st_mtime_ns))
