"""A blocked connection is offered as the cause of a skipped test only with evidence."""

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.config import Landing, Workspace
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox.blocked_hosts import BlockedHosts
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.verification.verifier import Verifier
from tests.support.team.small_suite import TESTS, UNITTEST

pytestmark = pytest.mark.costly

BLOCKED = BlockedHosts(("telemetry.vercel.com:443", "updates.tool.test:443", "data.test:443"))


@pytest.mark.parametrize(
    ("reason", "suspects"),
    [
        ("not written yet", []),
        ("cannot download from data.test", ["data.test:443"]),
        ("offline", ["updates.tool.test:443", "data.test:443"]),
    ],
)
def test_only_hosts_that_a_skipped_test_may_need_are_named(project, monkeypatch, reason, suspects):
    project.commit("test_files.py", f"{TESTS}    @unittest.skip({reason!r})\n    def test_later(self): pass")
    repository = Repository(project.path, real_runtime(), Landing(UNITTEST))
    monkeypatch.setattr(Workspaces, "blocked_hosts", lambda *_: BLOCKED)
    verifier = Verifier(Workspaces(repository, Workspace(), print), "", (), print)

    verification = verifier.run(repository.local_target(), lambda _: False)

    assert verification.skipped
    assert [each for each in BLOCKED.entries if each in "".join(verification.causes)] == suspects
