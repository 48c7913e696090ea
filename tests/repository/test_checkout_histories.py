"""Seeded histories of a user's git commands during landings, with a slow filter, kills and a full disk."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.long_runs import LONG, cases

pytestmark = pytest.mark.external

LANDINGS = 25 if LONG else 12


@cases("seed", *range(22), always=2)
def test_nothing_is_lost_revived_or_reverted(seed, tmp_path):
    program = (
        sys.executable,
        "-m",
        "tests.repository.checkout_history",
        str(tmp_path),
        str(seed),
        str(LANDINGS),
    )
    result = subprocess.run(
        [
            "unshare",
            "--map-root-user",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
            *program,
        ],
        capture_output=True,
        text=True,
        check=False,
    )

    assert result.returncode == 0, result.stderr
    assert f"'landings': {LANDINGS}" in result.stdout
    sys.stdout.write(result.stdout)
