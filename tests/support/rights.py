"""A command prefix that drops root's ability to write to read-only files."""

from __future__ import annotations

import os

WITHOUT_ROOTS_RIGHT = ["setpriv", "--bounding-set", "-dac_override"] if os.geteuid() == 0 else []
