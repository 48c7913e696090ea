"""The errors that psutil raises for a process that has exited or cannot be read."""

from __future__ import annotations

from typing import Final

import psutil

# psutil does not translate every failed system call, especially on macOS. There, version 7.2.2 can raise
# `SystemError` from `cmdline` and `environ`, and so from `name` and `exe`, which may call `cmdline`.
PROCESS_ERRORS: Final = (psutil.Error, OSError, RuntimeError, SystemError)
