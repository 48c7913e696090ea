"""Recognize a program by the name of its file, whichever way it was installed."""

from __future__ import annotations

import os
import re
from typing import Final

# Release downloads are named like `codex-aarch64-apple-darwin` or `opencode-linux-x64`.
_PLATFORM: Final = re.compile(r"-(?:x86_64|aarch64|(?:linux|darwin)-(?:x64|arm64))(?:-.*)?$")


def program_name(path: str) -> str:
    """Return the program that a file's path or name stands for.

    That is the file's name without a platform, and without the `.exe` that npm packages use on every system.
    """
    name = os.path.basename(path).removesuffix(".exe")
    return _PLATFORM.sub("", name)
