"""Run the `tessera` command with an artificially slow disk, for load tests and benchmarks.

    python -m benchmarks.slow_disk FILE serve ...

FILE contains the extra milliseconds for each sync and is read before every sync. An optional second number
replaces the adaptive claim admission limit with that fixed value.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

from tessera.cli.main import main
from tessera.server.throttling import AdmissionLimit
from tessera.storage.sqlite import wal


def slow_down(file: Path) -> None:
    """Delay every sync in this process by the number of milliseconds in `file`."""
    adaptive_limit = AdmissionLimit.limit

    def fdatasync(fd: int) -> None:
        time.sleep(float(file.read_text().split()[0]) / 1_000)
        os.fdatasync(fd)

    def limit(self: AdmissionLimit, now_us: int) -> int:
        values = file.read_text().split()
        return int(values[1]) if len(values) > 1 else adaptive_limit(self, now_us)

    wal.fdatasync = fdatasync
    if len(file.read_text().split()) > 1:
        AdmissionLimit.limit = limit  # type: ignore[method-assign]


if __name__ == "__main__":
    slow_down(Path(sys.argv[1]))
    sys.argv[1:] = sys.argv[2:]
    main()
