"""The imports shown in the guides work in a fresh process."""

from __future__ import annotations

import subprocess
import sys

import pytest

pytestmark = pytest.mark.usefixtures("new_interpreters")


PROGRAMS = (
    "import tessera; tessera.errors.StaleLease; tessera.models.Lease; tessera.worker.Context",
    "from tessera import errors, messages, models",
    "from tessera.errors import Forbidden, InvalidState, ScopeDenied, TesseraError",
    "from tessera.models import Claimed, Counts, Event, Lease, Outcome, Rejected, Result, TaskView",
    "from tessera.library import Tessera",
    "from tessera.worker import Context, Failed, Park, Split, Worker",
    "from tessera.wake import CoordinationEngineAdapter, WakeError, WakeRequest",
    "from tessera.canonical import canonical, receipt_hash, strict_json",
    "from tessera.testing import World, temporary_store",
)


@pytest.mark.costly
@pytest.mark.parametrize("program", PROGRAMS)
def test_documented_imports_work(program: str) -> None:
    """Each import works in a fresh interpreter."""
    subprocess.run([sys.executable, "-W", "error", "-c", program], check=True)


def test_a_command_on_a_file_loads_no_http() -> None:
    """The output views, which every command imports, do not import the slow HTTP client."""
    program = (
        "import sys, tessera.cli.queues.commands; sys.exit(bool({'httpx', 'tomllib'} & sys.modules.keys()))"
    )
    subprocess.run([sys.executable, "-c", program], check=True)
