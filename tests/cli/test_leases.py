"""`claim`, `heartbeat`, `submit`, `split`, `park`, `resume`, `release`."""

from __future__ import annotations

import pytest


@pytest.fixture
def leased(store, enqueue) -> str:
    """A task of `q` that is leased under token 1."""
    task_id = enqueue()
    assert store.claim("q", "w1") is not None
    return task_id


def test_claim_prints_the_lease_as_json(cli, enqueue) -> None:
    """`claim --json` prints the lease itself."""
    task_id = enqueue(brief={"n": 1})

    lease = cli.json("claim", "q", "--worker", "w1")

    assert (lease["task_id"], lease["fencing_token"], lease["worker"]) == (task_id, 1, "w1")
    assert (lease["brief"], lease["children"], lease["inputs"]) == ({"n": 1}, [], [])


def test_claim_prints_the_next_commands(cli, enqueue) -> None:
    """A lease shows its brief and the commands that end it."""
    task_id = enqueue(brief={"aim": "bread"})

    text = cli("claim", "q", "--worker", "w1").stdout

    assert '"aim": "bread"' in text
    assert f"tessera submit {task_id} 1 OUTPUT" in text


def test_empty_claim_exits_0(cli) -> None:
    """An empty claim exits with 0 and says when to retry, in JSON and as text."""
    empty = cli.json("claim", "q", "--worker", "w1")

    assert list(empty) == ["lease", "retry_after_seconds"]
    assert empty["lease"] is None
    assert 1 <= empty["retry_after_seconds"] <= 30
    assert cli("claim", "q", "--worker", "w1").stdout.startswith("No task to claim. Try again in ")


def test_claim_filters(cli, enqueue) -> None:
    """`--kind` and `--effect` restrict which tasks are claimed."""
    enqueue(kind="a")
    wanted = enqueue(kind="b", effect_class="write-internal")

    lease = cli.json(
        "claim", "q", "--worker", "w", "--kind", "b", "--kind", "c", "--effect", "write-internal"
    )

    assert lease["task_id"] == wanted


def test_claim_waits_for_a_task(cli, enqueue) -> None:
    """`--wait` waits until a task becomes ready."""
    task_id = enqueue(delay_seconds=0.1)

    assert cli.json("claim", "q", "--worker", "w", "--wait", "20")["task_id"] == task_id


def test_claim_wait_times_out(cli) -> None:
    """`--wait` ends with an empty result, and more than 30 seconds is a usage error."""
    assert cli.json("claim", "q", "--worker", "w", "--wait", "0.1")["lease"] is None
    cli("claim", "q", "--worker", "w", "--wait", "31", code=2)


def test_claim_is_idempotent(cli, enqueue) -> None:
    """Repeating an idempotency key returns the same lease instead of claiming a second task."""
    enqueue(), enqueue()
    claim = ("claim", "q", "--worker", "w", "--idempotency-key", "once")

    assert cli.json(*claim)["task_id"] == cli.json(*claim)["task_id"]


def test_heartbeat(cli, leased) -> None:
    """A heartbeat prints the lease, or `stale_lease` for a wrong token."""
    assert cli.json("heartbeat", leased, "1")["task_id"] == leased
    assert "expires" in cli("heartbeat", leased, "1").stdout
    assert cli("heartbeat", leased, "2", code=1).stderr.startswith("error: stale_lease: ")


def test_submit_derives_an_idempotency_key(cli, leased) -> None:
    """The idempotency key defaults to TASK:TOKEN, so repeating the command is a replay."""
    first = cli.json("submit", leased, "1", '{"n": 1}')

    assert (first["idempotency_key"], first["ok"], first["state"]) == (f"{leased}:1", True, "done")
    assert cli.json("submit", leased, "1", '{"n": 2}') == {**first, "replayed": True}
    assert "nothing new was stored" in cli("submit", leased, "1", "null").stdout


def test_submit_accepts_an_idempotency_key(cli, leased) -> None:
    """`--idempotency-key` overrides the default key, and null is a valid output."""
    assert cli.json("submit", leased, "1", "null", "--idempotency-key", "mine")["idempotency_key"] == "mine"


def test_submit_of_a_failure(cli, leased) -> None:
    """A failure needs no output and keeps its error."""
    assert cli.json("submit", leased, "1", "--failed", "--error", "boom")["state"] == "ready"
    assert cli.json("tasks", "show", leased)["last_error"] == "boom"


@pytest.mark.parametrize("rest", [[], ["null", "--error", "boom"], ["{"], ["null", "--failed", "more"]])
def test_invalid_submit_arguments_are_usage_errors(cli, leased, rest) -> None:
    """A success without output, `--error` without `--failed` and invalid JSON are usage errors."""
    cli("submit", leased, "1", *rest, code=2)
    assert cli.json("tasks", "results", leased) == {"results": []}


def test_error_option_requires_failed(cli, leased) -> None:
    """`--error` alone asks for `--failed` rather than for an output."""
    assert "--error requires --failed" in cli("submit", leased, "1", "--error", "boom", code=2).stderr


def test_split(cli, leased) -> None:
    """`split` returns the children's ids. The parent then waits for them and lists them."""
    children = cli.json("split", leased, "1", '[{"brief": {}}, {"brief": {}, "after": [0]}]')["children"]

    shown = cli("tasks", "show", leased).stdout
    assert len(children) == 2
    assert "waits for" in shown
    assert "2 of its children to end" in shown
    assert all(child in shown for child in children)


def test_split_prints_ids_line_by_line(cli, leased) -> None:
    """Without `--json`, each child's id is printed on its own line."""
    lines = cli("split", leased, "1", "-", input='[{"brief": {}}]').stdout.splitlines()

    assert cli.json("tasks", "show", lines[0])["parent_id"] == leased


def test_split_requires_a_json_list(cli, leased) -> None:
    """Children that are not a JSON list are a usage error."""
    assert "'CHILDREN': not a JSON list" in cli("split", leased, "1", "{}", code=2).stderr


def test_park_and_resume(cli, leased) -> None:
    """A parked task shows its reason and how to resume it. The input is validated and reaches the next
    lease.
    """
    schema = '{"type": "object", "required": ["licence"]}'
    cli("park", leased, "1", "which licence?", "--resume-within", "600", "--input-schema", schema)
    shown = cli("tasks", "show", leased).stdout
    assert "which licence?" in shown
    assert f"tessera answer {leased} ANSWER" in shown
    assert "times out" in shown

    assert cli("resume", leased, "{}", code=1).stderr.startswith("error: invalid_request: ")
    assert cli("resume", leased, '{"licence": "x"}', "--park", "2", code=1).stderr.startswith(
        "error: invalid_state"
    )
    assert cli.json("resume", leased, '{"licence": "x"}', "--park", "1")["state"] == "ready"

    assert '{"licence":"x"}' in cli("claim", "q", "--worker", "w").stdout


def test_resume_with_null(cli, store, leased) -> None:
    """Null is a valid input."""
    store.park(leased, 1, "why")

    assert cli.json("resume", leased, "null")["state"] == "ready"


def test_release(cli, leased) -> None:
    """A task released with a delay is ready, has `not_before` set and has no failure counted."""
    task = cli.json("release", leased, "1", "--delay", "60")

    assert (task["state"], task["failures"], task["worker"]) == ("ready", 0, None)
    assert task["not_before"] is not None
    assert cli("release", leased, "1", code=1).stderr.startswith("error: stale_lease: ")
