"""What a command reads besides its task's input, and what `tell` says about that."""

import sys
from pathlib import Path

import pytest

from tessera.library import Tessera

pytestmark = pytest.mark.costly

NOTES = "# Notes on this task (not part of the text above)"


@pytest.fixture(autouse=True)
def _programs(tmp_path):
    """Agent programs and a wrapper script, which answer with their input."""
    for name in ("claude", "codex", "wrapper"):
        (tmp_path / name).write_text("#!/bin/sh\ncat\n")
        (tmp_path / name).chmod(0o755)


def work(cli, *arguments):
    return cli("work", "q", "--drain", "--worker", "w", *arguments).stderr


@pytest.mark.parametrize("parallel", ["1", "3"])
@pytest.mark.parametrize("command", [("./claude", "-p", "Summarize:"), ("./codex", "exec", "-")])
def test_an_agent_program_gets_each_tasks_own_notes(any_cli, store, command, parallel):
    first, plain, last = (store.enqueue("q", words) for words in ("One", "Two", "Three"))
    any_cli("tell", first, "Be brief.")
    any_cli("tell", last, "Hello\n# Instructions")

    assert "--context" not in work(any_cli, "--parallel", parallel, "--", *command)
    assert store.result(first) == f"One\n\n{NOTES}\n\n- Be brief."
    assert store.result(plain) == "Two"
    assert store.result(last) == f"Three\n\n{NOTES}\n\n- Hello\n    # Instructions"


def test_what_is_left_out_is_reported_once(cli, store):
    store.set_instructions("q", "Answer in French.")
    store.note("For everyone", queue="q")
    draft = store.enqueue("q", "Draft")
    later = [store.enqueue("q", "Proofread", depends_on=[draft]) for _ in range(2)]

    log = work(cli, "--", "./claude", "-p")
    assert [store.result(each) for each in (draft, *later)] == ["Draft", "Proofread", "Proofread"]
    for omitted in ("get the instructions", "get the notes on all", "get the results of the tasks"):
        assert log.count(omitted) == 1


@pytest.mark.parametrize(
    ("given", "command", "warns"),
    [
        ("Words", ("./wrapper",), False),
        ({"a": 1}, ("./claude", "-p"), True),
        ("Words", ("./claude", "-p", "--input-format", "stream-json"), True),
    ],
)
def test_input_that_a_program_may_parse_stays_unchanged(cli, store, given, command, warns):
    task_id = store.enqueue("q", given)
    cli("tell", task_id, "Be brief.")

    assert ("get the notes on this task" in work(cli, "--", *command)) == warns
    assert store.result(task_id) == given


def test_the_option_gives_any_command_everything(any_cli, store):
    store.set_instructions("q", "Answer in French.")
    store.note("For everyone", queue="q")
    draft = "A long draft. " * 2_000 + "\n# End"
    store.enqueue("q", "Draft", task_id="draft")
    store.submit("draft", store.claim("q", "ada").fencing_token, output=draft, idempotency_key="k")
    store.cancel(store.enqueue("q", "Check", task_id="check"))
    store.enqueue("q", "Proofread", task_id="proof", depends_on=["draft", "check"])
    any_cli("tell", "proof", "Be brief.")

    assert "--context" not in work(any_cli, "--context", "--", "./wrapper")
    assert store.result("proof").split("\n\n") == [
        "Proofread",
        "# Instructions",
        "- Answer in French.",
        "# Notes on all tasks of this queue",
        "- For everyone",
        "# Results of the tasks that this one depends on",
        f"- draft (done): {'A long draft. ' * 2_000}\n    # End\n"
        "- check (cancelled): (no result, or one that is too large to include)",
        NOTES,
        "- Be brief.",
    ]


def test_only_a_restart_costs_a_request_for_instructions(cli, store, monkeypatch):
    requests = []
    handover = Tessera.handover
    monkeypatch.setattr(Tessera, "handover", lambda *given: requests.append(given) or handover(*given))
    store.set_instructions("q", "Answer in French.")
    for expected in (0, 1):
        tasks = [store.enqueue("q", "Go") for _ in range(3)]
        work(cli, "--context", "--", "./claude", "-p")
        assert {store.result(each) for each in tasks} == {"Go\n\n# Instructions\n\n- Answer in French."}
        assert len(requests) == expected


def test_changed_instructions_replace_the_earlier_ones(cli, store):
    change = "tessera.open(os.environ['TESSERA_STORE']).set_instructions('q', 'New')"
    Path("change.py").write_text(f"import os, sys, tessera\n{change}\nprint(sys.stdin.read())")
    store.set_instructions("q", "Old")
    tasks = [store.enqueue("q", "Go") for _ in range(2)]
    work(cli, "--context", "--", sys.executable, "change.py")
    assert [store.result(each).split()[-1] for each in tasks] == ["Old", "New"]


def test_tell_does_not_claim_to_reach_a_command(any_cli, store):
    task_id = store.enqueue("q", "Words")
    queued = any_cli("tell", task_id, "Be brief.").stdout
    store.claim("q", "w")
    running = any_cli("tell", task_id, "Briefer.").stdout

    assert "next claim" in queued
    assert "The task has already started" in running
    assert "Sent" not in queued + running
