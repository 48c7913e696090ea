"""Find the certificate authorities that an agent program's settings name, and which a sandbox may read."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.repository.sandbox import package_settings, toolchains

_VARIABLES: Final = tuple(dict.fromkeys((*package_settings.AUTHORITY_VARIABLES, *toolchains.CERTIFICATES)))


def named_in(variables: Mapping[str, object]) -> list[tuple[str, Path]]:
    """Return each variable that names existing certificates by an absolute path, with that path."""
    return [
        (name, Path(path))
        for name in _VARIABLES
        for path in map(os.path.expanduser, str(variables.get(name, "")).split(os.pathsep))
        if os.path.isabs(path) and os.path.exists(path)
    ]


def readable(variables: Mapping[str, object]) -> list[Path]:
    """Return the files and directories that `variables` name, if they hold only public certificates."""
    return list(dict.fromkeys(each for _, path in named_in(variables) for each in _public(path)))


def _public(path: Path) -> list[Path]:
    if not path.is_dir():
        return package_settings.public_certificates([str(path)])
    if toolchains.is_system(path.resolve()):
        return [path]
    with suppress(OSError):
        entries = sorted(path.iterdir())
        if package_settings.public_certificates(map(str, entries)) == entries:
            return [path, *filter(Path.is_symlink, entries)]
    return []
