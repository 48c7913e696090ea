"""Joined agents, addressed tasks and unread results in the web UI."""

import pytest

import tessera
from tessera.core.system import identity
from tests.server.pages.page_parts import table
from tests.server.running import serving

pytestmark = pytest.mark.costly

UNUSED_PID = 2**30


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    directory = tmp_path_factory.mktemp("service")
    with tessera.open(str(directory / "store.db")) as store:
        store.define_queue("q")
        store.announce_agent("lead", ["q"], "claude", "idle", identity.machine_id(directory), pid=UNUSED_PID)
        store.announce_agent("ann", ["q"], "claude", "busy", "far", pid=UNUSED_PID)
        store.announce_agent("bob", ["q"], "claude", "idle", "far", problem="cannot be <woken>")
        for task_id in ("ended", "held"):
            store.enqueue("q", f"The {task_id} task", task_id=task_id, sender="lead")
            store.claim("q", "ann")
        store.submit("ended", 1, "Two bugs.", "once")
        store.enqueue(
            "q", "Review", task_id="t", sender="lead", recipient="codex", labels={"tessera:depth": "1"}
        )
    with serving(directory) as running:
        yield running


def test_running_agents_are_workers(service, ui_client):
    ui = ui_client(service.admin, "/admin")
    states = {row[1]: row[-1] for row in table(ui, "/admin/workers", "Workers")}
    assert "The held task" in states["ann"]
    assert states["bob"].startswith("idle")
    assert "1 of 2 working" in ui.get("/admin/workers").text


def test_the_overview_says_what_waits_for_whom(service, ui_client):
    page = ui_client(service.admin, "/admin").get("/admin").text
    assert "1 queued task for codex" in page
    assert "lead is not running, and has not read 1 result" in page
    assert "cannot be <woken>" in page


def test_tasks_show_addresses_instead_of_labels(service, ui_client):
    ui = ui_client(service.admin, "/admin")
    page = ui.get("/admin/tasks/t").text
    listing = ui.get("/admin/tasks").text
    assert "The task waits, because no codex agent is running." in page
    assert "FromleadTocodex" in "".join(page.split())
    assert "To codex" in listing
    assert not any(label in page + listing for label in ("tessera:to", "tessera:from", "tessera:depth"))
