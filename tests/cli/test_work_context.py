"""What a command reads besides its task's input, and what `tell` says about that."""

import sys
from pathlib import Path

import pytest

from tessera.library import Tessera
from tests.wake.conftest import until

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

    work(any_cli, "--parallel", parallel, "--", *command)
    assert store.result(first) == f"One\n\n{NOTES}\n\n- Be brief."
    assert store.result(plain) == "Two"
    assert store.result(last) == f"Three\n\n{NOTES}\n\n- Hello\n    # Instructions"


@pytest.mark.parametrize("given", ["Words", {"a": 1}])
@pytest.mark.parametrize(
    ("arguments", "is_told"),
    [
        (("--", "./claude", "-p"), True),
        (("--", "./claude", "-p", "--input-format", "text"), True),
        (("--", "env", "A=b", "timeout", "60", "./codex", "exec", "-"), True),
        (("--", "sh", "-c", "./claude -p | cat"), True),
        (("--no-context", "--", "./claude", "-p"), False),
        (("--", "./wrapper", "claude"), False),
        (("--", "sh", "-c", './claude -p "$(true)"'), False),
    ],
)
def test_only_an_agent_program_is_told_by_default(cli, store, given, arguments, is_told):
    store.set_instructions("q", "Answer in French.")
    task_id = store.enqueue("q", given)

    if not (is_told or "--no-context" in arguments):
        refusal = cli("work", "q", "--drain", *arguments, code=2).stderr
        assert "queue q has instructions, which this command would not get" in refusal
        assert store.task(task_id).attempts == 0
        arguments = ("--no-context", *arguments)
    work(cli, *arguments)

    text = given if given == "Words" else '{"a":1}'
    assert store.result(task_id) == (f"{text}\n\n# Instructions\n\n- Answer in French." if is_told else given)


def test_only_instructions_for_the_workers_queues_and_kinds_need_a_choice(cli, store):
    store.define_queue("other")
    store.set_instructions("other", "Answer in French.", kind="quiz")
    store.set_instructions("q", "Answer in French.")
    store.set_instructions("q", "")

    work(cli, "--", "./wrapper")
    work(cli, "--also", "other", "--kind", "dump", "--", "./wrapper")
    assert (
        "queue other has" in cli("work", "q", "--also", "other", "--drain", "--", "./wrapper", code=2).stderr
    )


@pytest.mark.parametrize("options", [(), ("--parallel", "3")])
def test_instructions_that_are_set_later_stop_the_worker_after_its_running_task(
    any_cli, store, pipe, options
):
    running = store.enqueue("q", f"echo on >{pipe.path}; until test -e go; do sleep 0.1; done; echo done")

    with any_cli.process("work", "q", "--poll", "0.05", *options, "--", "sh") as worker:
        assert pipe.line() == "on"
        store.set_instructions("q", "Answer in French.")
        later = store.enqueue("q", "cat")
        if options:
            until(lambda: store.task(later).attempts, "the claim")
        Path("go").touch()
        _, stderr = worker.communicate(timeout=120)

    assert (worker.returncode != 0, "or with --no-context" in stderr) == (True, True), stderr
    assert store.result(running, 0) == "done"
    assert (store.task(later).state, store.task(later).failures) == ("ready", 0)
    work(any_cli, "--context", "--", "./wrapper")
    assert "Answer in French." in store.result(later)


@pytest.mark.parametrize("content", ["Go", [{"type": "text", "text": "Go"}]])
def test_a_json_message_gets_the_context_inside_it(cli, store, content):
    task_id = store.enqueue("q", {"type": "user", "message": {"role": "user", "content": content}})
    cli("tell", task_id, "Be brief.")

    work(cli, "--", "./claude", "-p", "--input-format=stream-json")

    told = store.result(task_id)["message"]["content"]
    assert told[: len(content)] == content
    assert "Be brief." in str(told[len(content) :])


@pytest.mark.parametrize("count", [1, 25])
def test_every_note_and_answer_arrives_even_after_a_retry(any_cli, store, count):
    task_id = store.enqueue("q", "Paint the door")
    for number in range(count):
        store.note(f"queue note {number}.", queue="q")
        store.note(f"task note {number}.", task_id)
        store.park(task_id, store.claim("q", "ada").fencing_token, f"Colour {number}?")
        any_cli("answer", task_id, f"green {number}.")
    token = store.claim("q", "ada").fencing_token
    store.submit(task_id, token, None, ok=False, error="No paint", retry=False, idempotency_key="k")
    retry = store.requeue(task_id)

    work(any_cli, "--", "./claude", "-p")

    for number in range(count):
        exchange = f"Colour {number}?\n    Answer: green {number}."
        for text in (f"queue note {number}.", f"task note {number}.", exchange):
            assert store.result(retry).count(text) == 1


def test_results_that_do_not_fit_in_the_lease_arrive_too(cli, store):
    earlier = [store.enqueue("q", "Draft") for _ in range(8)]
    for _ in earlier:
        lease = store.claim("q", "ada")
        store.submit(
            lease.task_id, lease.fencing_token, {"draft": "x" * 900_000}, idempotency_key=lease.task_id
        )
    task_id = store.enqueue("q", "Count", depends_on=earlier)

    work(cli, "--context", "--", "grep", "-c", '(done): {"draft": "x')

    assert store.result(task_id) == "8"


def test_an_agent_in_a_worktree_cannot_go_without_context(cli):
    assert "plain command" in cli("work", "q", "--worktree", "--no-context", "--", "cat", code=2).stderr


def test_the_option_gives_any_command_everything(any_cli, store):
    store.set_instructions("q", "Answer in French.")
    store.note("For everyone", queue="q")
    draft = "A long draft. " * 2_000 + "\n# End"
    store.enqueue("q", "Draft", task_id="draft")
    store.submit("draft", store.claim("q", "ada").fencing_token, output=draft, idempotency_key="k")
    store.cancel(store.enqueue("q", "Check", task_id="check"))
    store.enqueue("q", "Proofread", task_id="proof", depends_on=["draft", "check"])
    any_cli("tell", "proof", "Be brief.")

    work(any_cli, "--context", "--", "./wrapper")
    assert store.result("proof").split("\n\n") == [
        "Proofread",
        "# Instructions",
        "- Answer in French.",
        "# Notes on all tasks of this queue",
        "- For everyone",
        "# Results of the tasks that this one depends on",
        f"- draft (done): {'A long draft. ' * 2_000}\n    # End\n- check (cancelled): (no result)",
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
        work(cli, "--", "./claude", "-p")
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
