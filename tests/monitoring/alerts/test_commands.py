"""The `tessera alerts` commands."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

import tessera
from tessera.cli.main import main
from tessera.core.runtime import real_runtime
from tests.monitoring.alerts.receiver import Receiver
from tests.monitoring.alerts.rules import poll_once, written


@pytest.mark.usefixtures("new_interpreters")
def test_the_service_does_not_import_the_notifier() -> None:
    """Importing the service does not import the notifier or Apprise."""
    code = (
        "import sys, tessera.opening, tessera.server.lifecycle\n"
        "assert not {'apprise', 'tessera.monitoring.alerts.rules_file', "
        "'tessera.monitoring.alerts.notifier'} & set(sys.modules)"
    )
    subprocess.run([sys.executable, "-c", code], check=True)


def run(*words: str, code: int = 0, **env: str) -> Result:
    """Run an `alerts` command and check its exit code."""
    result = CliRunner().invoke(main, ["alerts", *words], env={"COLUMNS": "100", **env}, prog_name="tessera")
    assert result.exit_code == code, result.output
    return result


@pytest.mark.filterwarnings("ignore:'imghdr' is deprecated:DeprecationWarning")  # raised by Apprise on 3.11
@pytest.mark.costly
def test_a_test_message_reaches_each_channel(tmp_path: Path, receiver: Receiver, monkeypatch: Any) -> None:
    """A test message reaches webhooks and Apprise channels.

    A failed delivery is reported with its reason and fails the command. URLs and secrets are never printed.
    """
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    unreachable = Receiver()
    broken = Receiver(status=500)
    unreachable.close()
    people = f'[channels.people]\napprise = "form://127.0.0.1:{receiver.port}/people"\n'
    rule = '[[rules]]\nwhen = "dead"\ntell = ["people"]\n'
    file = written(tmp_path, people + rule, desk=receiver, away=unreachable, broken=broken)

    arrived = json.loads(run("test", "desk", "people", "--json", TESSERA_ALERTS=file).stdout)
    shown = run("test", "--alerts", file, code=1)
    rules = run("rules", "--alerts", file)
    broken.close()

    assert [(trial["channel"], trial["arrived"]) for trial in arrived["trials"]] == [
        ("desk", True),
        ("people", True),
    ]
    assert receiver.got[0].type == "alert.test"
    assert "This channel receives alerts" in receiver.people[0]
    assert "could not connect" in shown.stdout
    assert "the receiver returned 500" in shown.stdout
    assert "1d" in rules.stdout
    for result in (shown, rules):
        assert "/hook" not in result.output
        assert "whsec_" not in result.output
    assert "available: desk, away, broken, people" in run(
        "test", "desc", "--alerts", file, code=2
    ).stderr.replace("\n", " ")


def test_open_alerts_are_listed_and_dismissed(tmp_path: Path) -> None:
    """The list shows open alerts and warns if no service sends them. Dismissing one leaves its question
    open.
    """
    url = str(tmp_path / "store.db")
    with tessera.open(url) as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={}, task_id="a")
        store.claim("q", "w")
        store.ask("a", 1, "which one?")
        (alert,) = poll_once(store, real_runtime())
    listed = run("list", TESSERA_STORE=url)
    run("dismiss", alert.alert_id, TESSERA_STORE=url)
    with tessera.open(url) as store:
        assert poll_once(store, real_runtime())  # the closing message
        assert store.alerts().alerts == []
        assert [question.question for question in store.questions(open=True).questions] == ["which one?"]

    assert "q: question about task a" in listed.stdout
    assert "Start one with `tessera serve --alerts FILE" in listed.stderr
