"""Create a directory tree once per process and copy it afterwards, which is faster than running git."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path


class Template:
    """The files of some subdirectories, held in memory."""

    def __init__(self, directory: Path, names: Sequence[str]) -> None:
        self._location = bytes(directory.resolve())
        self._entries = [
            (
                str(path.relative_to(directory)),
                path.stat().st_mode,
                path.read_bytes() if path.is_file() else None,
            )
            for name in names
            for path in (directory / name, *sorted((directory / name).rglob("*")))
        ]

    def copy_to(self, directory: Path) -> None:
        """Write the files. Paths in them, such as those that link git's worktrees, follow the move."""
        location = bytes(directory.resolve())
        for name, mode, content in self._entries:
            path = os.path.join(directory, name)
            if content is None:
                os.makedirs(path, exist_ok=True)
            else:
                with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb", 0) as file:
                    file.write(content.replace(self._location, location))
