"""The id of a round or a landing of an earlier release leads to its change, in commands and in the web UI."""

from contextlib import closing

import pytest

import tessera
from tests.cli.conftest import Cli
from tests.server.pages.ui_client import UiClient
from tests.server.running import serving
from tests.system.released.changes.old_team import OldTeam, upgraded


@pytest.fixture
def cli(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    path = str(tmp_path / "store.db")
    with tessera.open(path) as store:
        old = OldTeam(store)
        old.land(old.finish(old.send_back(old.finish(old.add("landed")), "landed")))
        old.submit(old.finish(old.add("refused")), {"branch": "b", "why": "No", "landed": None})
        old.fail(old.finish(old.add("failed")))
        old.finish(old.add("open"))
    upgraded(path).close()
    return Cli(path)


def test_commands_follow_an_old_id(cli):
    for name, word, code in (("landed", "landed", 0), ("refused", "rejected", 1), ("failed", "failed", 1)):
        for task_id in (name, f"land:{name}"):
            assert word in cli("tasks", "show", task_id).stdout.splitlines()[0].partition(": ")[2]
            assert f"({word}," in cli("logs", task_id).stdout.splitlines()[0].replace("retried, now ", "")
            cli("tasks", "wait", task_id, "--timeout", "0", code=code)
    rows = cli("tasks", "list").stdout.splitlines()[1:]
    assert [row.split()[0] for row in rows] == ["landed", "refused", "failed", "open"]

    cli("cancel", "land:open")
    for task_id in ("open", "land:failed"):
        cli("retry", task_id)
        assert "queued" in cli("tasks", "show", task_id).stdout.splitlines()[0]


@pytest.mark.costly
def test_pages_follow_an_old_id(cli, tmp_path):
    with serving(tmp_path) as service, closing(UiClient(service)) as ui:
        ui.sign_in(service.admin, "/admin")
        assert "1 of 3 landed" in ui.get("/admin/team").text
        for task_id in ("landed", "again1:landed", "land:again1:landed"):
            for path in ("/admin/team/tasks/{}", "/admin/tasks/{}", "/admin/tasks/{}/workflow"):
                assert "Landed" in ui.get(path.format(task_id)).text
        assert "Traceback" not in service.log.read_text()
