"""The web UI and the commands hide the secrets that a client has stored."""

import json

import pytest

import tessera
from tests.cli.conftest import Cli

SECRET = "q7Zr81mWx04Lp2"


@pytest.mark.costly
def test_no_page_or_command_shows_a_secret(service, ui_client, default_signals):
    settings = {"openai_key": SECRET, "auth": ["ann", SECRET]}
    error = f"refused: password={SECRET}"
    with tessera.open(str(service.store)) as store:
        store.define_queue("q", max_attempts=1)
        store.enqueue(queue="q", kind="sync", brief=settings, task_id="t", title=f"sync ({SECRET})")
        token = store.claim("q", "w").fencing_token
        returned = {"key": "a", "name": "load", "input": json.dumps(settings), "output": settings}
        store.record_steps("t", token, [returned, {"key": "b", "name": "connect", "error": error}])
        store.submit("t", token, None, "key", ok=False, error=error)
    ui = ui_client(service.admin, "/admin")
    cli = Cli(str(service.store))

    pages = (
        "",
        "/tasks",
        "/tasks?text=openai",
        "/tasks/t",
        "/tasks/t/steps",
        "/tasks/t/steps/1",
        "/tasks/t/steps/2",
    )
    commands = (
        "status",
        "tasks list",
        "tasks show t",
        "tasks failures",
        "logs t",
        "steps t",
        "results q",
    )
    shown = {page: ui.get(f"/admin{page}").text for page in pages}
    shown |= {command: cli(*command.split()).stdout for command in commands}

    assert [place for place, text in shown.items() if SECRET in text or "[redacted]" not in text] == []
    assert cli.json("tasks", "show", "t")["brief"] == settings
