"""A program's beginning that has it run without root's right to write what is write-protected."""

from __future__ import annotations

import os

WITHOUT_ROOTS_RIGHT = ["setpriv", "--bounding-set", "-dac_override"] if os.geteuid() == 0 else []
