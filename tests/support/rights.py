"""A command prefix that drops root's ability to ignore file permissions."""

from __future__ import annotations

import os

WITHOUT_ROOTS_RIGHT = (
    ["setpriv", "--bounding-set", "-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
)
