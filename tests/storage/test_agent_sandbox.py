"""A store that an agent's sandbox protects is not reported as a failed disk."""

import os
from types import SimpleNamespace

import apsw
import pytest

from tessera.storage import disk_checks
from tessera.storage.sqlite.connection import translate_error


@pytest.mark.parametrize(
    ("variable", "cause"), [("1", "runs in an agent's sandbox"), ("", "mounted read-only")]
)
def test_a_read_only_mount(monkeypatch, variable, cause):
    monkeypatch.setenv("CODEX_SANDBOX_NETWORK_DISABLED", variable)
    monkeypatch.setattr(os, "access", lambda *_: False)
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=os.ST_RDONLY))
    reason = disk_checks.unwritable_reason("tessera.db")
    assert cause in reason
    assert "`delegate`" in reason


def test_a_log_that_cannot_be_created(monkeypatch):
    monkeypatch.setenv("CODEX_SANDBOX", "seatbelt")
    assert translate_error(apsw.CantOpenError()).detail == disk_checks.SANDBOXED
