"""Sending on a full, failing or read-only disk: the caller gets an error and can retry later."""

from __future__ import annotations

import errno
from itertools import count
from pathlib import Path

import pytest

from tessera import messages
from tessera.core.errors import Unavailable
from tessera.core.runtime import real_runtime
from tessera.messages import Mail, directories
from tests.messages.catalog_helpers import ALICE, BOB, AgentFiles
from tests.messages.fake_os import FailingOs

DISK_FAULTS = {
    "full": (errno.ENOSPC, True, ("unlink", "fsync")),
    "over quota": (errno.EDQUOT, True, ("unlink", "fsync")),
    "broken once": (errno.EIO, False, ()),
    "broken from then on": (errno.EIO, True, ()),
    "read-only": (errno.EROFS, True, ("fsync",)),
}


def send_with_faults(
    patch: pytest.MonkeyPatch, failing: FailingOs, catalog: Path, body: str, key: str | None
) -> str | None:
    """Send on a failing disk and return the filename, or None if the send raised Unavailable."""
    patch.setattr(directories, "os", failing)
    with messages.open(catalog, runtime=real_runtime()) as mail:
        try:
            return mail.send(ALICE, BOB, body, idempotency_key=key)
        except Unavailable:
            return None


@pytest.mark.costly
@pytest.mark.parametrize("keyed", [True, False], ids=["keyed", "unkeyed"])
@pytest.mark.parametrize("fault", DISK_FAULTS)
def test_fault_at_every_disk_operation(
    mail: Mail,
    catalog: Path,
    alice: AgentFiles,
    bob: AgentFiles,
    monkeypatch: pytest.MonkeyPatch,
    fault: str,
    keyed: bool,
) -> None:
    """Whichever call fails, the ledgers stay readable and a retry resumes under the same filename."""
    number, lasting, spared = DISK_FAULTS[fault]
    for nth in count(1):
        body = f"message {nth}"
        key = f"k{nth}" if keyed else None
        before = {*bob.inbox()}
        failing = FailingOs(nth, number, lasting=lasting, spared=spared)
        with monkeypatch.context() as patch:
            filename = send_with_faults(patch, failing, catalog, body, key)
        begun = {*bob.inbox()} - before
        committed = begun & {row.filename for row in mail.sent(ALICE).messages}
        assert all(report.ok for report in mail.verify())
        assert filename is None or {filename} == committed
        if not failing.failed:
            break
        again = mail.send(ALICE, BOB, body, idempotency_key=key)
        is_retry = keyed or filename is None
        assert begun <= {again} if is_retry else again not in begun
        assert {*bob.inbox()} - before == {*begun, again}
        assert [row["filename"] for row in alice.rows()] == bob.inbox()
    assert nth > 20
    assert filename is not None


def test_leftover_temporary_files_are_removed(
    mail: Mail, catalog: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next send removes temporary files that a read-only disk left behind."""
    mail.send(ALICE, BOB, "the first makes the folders")
    for nth in range(1, 40):
        with monkeypatch.context() as patch:
            failing = FailingOs(nth, errno.EROFS, lasting=True, spared=("fsync",))
            send_with_faults(patch, failing, catalog, "hello", None)
        mail.send(ALICE, BOB, "hello")
        assert [path.name for path in catalog.rglob(f"{directories.TEMP_PREFIX}*")] == []
