"""Parsing the run reports of Claude Code and Codex, and how `tessera work` uses them."""

from __future__ import annotations

import json
import sys

import pytest

from tessera.worker.agent_runs import AgentRun, parse_run

WORK = ("work", "q", "--worker", "w1", "--poll", "0.01")
USAGE = {"input_tokens": 10, "output_tokens": 5, "server_tool_use": {"web_search_requests": 0}}
CLAUDE = {
    "type": "result", "subtype": "success", "is_error": False, "session_id": "547a9bab-9d9c", "num_turns": 1,
    "result": "Looks fine.\nShip it.", "total_cost_usd": 0.0153, "usage": USAGE,
    "modelUsage": {"small": {"costUSD": 0.0003}, "large": {"costUSD": 0.015}},
}  # fmt: skip
CODEX = [
    {"type": "thread.started", "thread_id": "01a2a87a-d1c5"},
    {"type": "turn.started"},
    {"type": "item.completed", "item": {"id": "item_0", "type": "agent_message", "text": "I look at it."}},
    {"type": "item.completed", "item": {"id": "item_1", "type": "command_execution", "command": "ls"}},
    {"type": "item.completed", "item": {"id": "item_2", "type": "agent_message", "text": "Ship it."}},
    {"type": "turn.completed", "usage": {"input_tokens": 7, "output_tokens": 3}},
]
RUN = AgentRun("547a9bab-9d9c", "large", "Looks fine.\nShip it.", None, USAGE, 0.0153)


def lines(*events: object) -> list[bytes]:
    """Encode events as JSON lines."""
    return [json.dumps(event).encode() + b"\n" for event in events]


def print_command(*events: object, code: int = 0) -> tuple[str, ...]:
    """Return a command that prints these events and exits with this code."""
    text = b"".join(lines(*events)).decode()
    return (sys.executable, "-c", f"import sys; sys.stdout.write({text!r}); sys.exit({code})")


@pytest.mark.parametrize(
    "printed",
    [
        lines(CLAUDE),
        lines({"type": "system", "subtype": "init"}, {"type": "assistant"}, CLAUDE),  # stream-json
        lines([{"type": "system", "subtype": "init"}, CLAUDE]),  # json with --verbose
    ],
)
def test_claude_code_report_is_parsed(printed) -> None:
    """All three output formats yield the final message, the cost and the costliest model."""
    assert parse_run(printed) == RUN


def test_codex_report_is_parsed() -> None:
    """The last message is the answer. Codex reports usage but neither cost nor model."""
    usage = {"input_tokens": 7, "output_tokens": 3}
    assert parse_run(lines(*CODEX)) == AgentRun("01a2a87a-d1c5", "codex", "Ship it.", None, usage, None)


@pytest.mark.parametrize(
    ("event", "error"),
    [
        ({"result": "Credit balance is too low", "modelUsage": {}}, "Credit balance is too low"),
        ({"result": None, "errors": ["Reached the last turn"]}, "Reached the last turn"),
    ],
)
def test_failed_claude_code_run_has_an_error(event, error) -> None:
    """The error comes from the `result` field, or else from `errors`."""
    assert parse_run(lines({**CLAUDE, "is_error": True, **event})).error == error


@pytest.mark.parametrize(
    "printed",
    [
        [], [b"Looks fine.\n"], lines({"type": "result"}), lines({"type": "turn.completed", "usage": {}}),
        lines(7), lines([CLAUDE["usage"]]), [*lines(*CODEX), b"and more\n"], [b"[" * 5_000], [b"\xff"],
        lines({**CLAUDE, "total_cost_usd": None}),
    ],
)  # fmt: skip
def test_other_output_is_not_a_report(printed) -> None:
    """Plain text, other JSON, and a report followed by other output are not reports."""
    assert parse_run(printed) is None


def test_lone_surrogate_is_replaced() -> None:
    """A lone surrogate in the JSON is replaced instead of failing the task."""
    printed = json.dumps({**CLAUDE, "result": "fine \ud83d"}).encode()
    assert parse_run([printed]).answer == "fine ?"


@pytest.mark.parametrize(
    ("printed", "output", "job"),
    [
        ([CLAUDE], RUN.answer, ("547a9bab-9d9c", "large", "completed", 0.0153)),
        (CODEX, "Ship it.", ("01a2a87a-d1c5", "codex", "completed", None)),
    ],
)
def test_final_message_is_submitted_and_cost_is_recorded(cli, store, enqueue, printed, output, job) -> None:
    """With `--text`, the agent's final message is the output, and its usage and cost become a model job."""
    task_id = enqueue()

    cli(*WORK, "--drain", "--text", "--", *print_command(*printed))

    assert store.results(task_id)[0].output == output
    (recorded,) = store.jobs(task_id).jobs
    assert (recorded.job_id, recorded.model, recorded.status, recorded.cost_usd) == job
    assert recorded.usage == printed[-1]["usage"]


def test_without_text_the_report_is_the_output(cli, store, enqueue) -> None:
    """Without `--text`, the whole report is the output, and the job is still recorded."""
    task_id = enqueue()

    cli(*WORK, "--drain", "--", *print_command(CLAUDE))

    assert store.results(task_id)[0].output == CLAUDE
    assert [job.cost_usd for job in store.jobs(task_id).jobs] == [0.0153]


def test_cost_of_a_failed_run_is_recorded(cli, store, enqueue) -> None:
    """A failed run fails with the agent's error. Each attempt's cost is recorded, even for the same session
    id.
    """
    store.define_queue("q", max_attempts=2)
    task_id = enqueue()
    failed = {**CLAUDE, "is_error": True, "result": "The request has failed"}

    cli(*WORK, "--drain", "--text", "--", *print_command(failed, code=1))

    assert [result.error for result in store.results(task_id)] == ["The request has failed"] * 2
    first, second = store.jobs(task_id).jobs
    assert (first.status, first.fencing_token, first.job_id) == ("failed", 1, "547a9bab-9d9c")
    assert (second.status, second.fencing_token) == ("failed", 2)
    assert second.job_id.startswith("547a9bab-9d9c:")


@pytest.mark.parametrize("padding", [1, 1 << 20])
def test_a_stream_of_events_gives_the_final_message(cli, store, enqueue, tmp_path, padding) -> None:
    task_id = enqueue()
    printed = tmp_path / "printed"
    printed.write_bytes(b"".join(lines(*[{"type": "assistant", "text": "x" * padding}] * 5, CLAUDE)))

    cli(*WORK, "--once", "--", "cat", str(printed))

    assert store.result(task_id) == RUN.answer
    assert [job.cost_usd for job in store.jobs(task_id).jobs] == [0.0153]


def test_result_is_submitted_if_the_cost_cannot_be_recorded(cli, store, enqueue) -> None:
    """If the store rejects the job, a warning is printed and the result is still submitted."""
    task_id = enqueue()

    stderr = cli(*WORK, "--drain", "--text", "--", *print_command({**CLAUDE, "session_id": "no id"})).stderr

    assert store.results(task_id)[0].output == RUN.answer
    assert f"{task_id}: could not record the cost of the run: invalid_request: job_id" in stderr
