"""`enqueue-batch`, `submit-batch`, `claim --limit`, `claim` of several queues."""

from __future__ import annotations

import json

import pytest

pytestmark = pytest.mark.costly


def lines(*documents: object) -> str:
    """Format documents as JSON Lines."""
    return "".join(f"{json.dumps(document, ensure_ascii=False)}\n" for document in documents)


def spec(**fields: object) -> dict[str, object]:
    """Return a task specification for `q`."""
    return {"queue": "q", "kind": "k", "brief": {}, **fields}


@pytest.fixture
def leased(store, enqueue) -> list[str]:
    """Three tasks of `q`, each leased under token 1."""
    task_ids = [enqueue() for _ in range(3)]
    assert len(store.claim_batch("q", "w1", 3)) == 3
    return task_ids


def test_file_argument_accepts_an_at_prefix(cli, tmp_path) -> None:
    """`@FILE` means FILE, as in commands that take one document."""
    file = tmp_path / "tasks.jsonl"
    file.write_text(lines(spec(task_id="a")))
    assert cli("enqueue-batch", f"@{file}").stdout == "a\n"


def test_enqueue_batch_prints_bare_ids_in_order(cli) -> None:
    """Ids are printed one per line, in order. A later task may depend on an earlier one."""
    given = lines(spec(task_id="b"), spec(task_id="a", depends_on=["b"]), spec(brief={"n": 1}))

    ids = cli("enqueue-batch", "-", input=given).stdout.splitlines()

    assert ids[:2] == ["b", "a"]
    assert cli.json("tasks", "show", "a")["wait_reason"] == "dependencies"
    assert cli.json("tasks", "show", ids[2])["brief"] == {"n": 1}


@pytest.mark.parametrize(
    "text",
    [
        lines(spec(task_id="a"), spec(task_id="b")),
        lines(spec(task_id="a"), spec(task_id="b")).strip(),
        "\r\n" + lines(spec(task_id="a"), spec(task_id="b")).replace("\n", "\r\n \r\n"),
        json.dumps([spec(task_id="a"), spec(task_id="b")]),
        " \n" + json.dumps([spec(task_id="a"), spec(task_id="b")], indent=2),
    ],
    ids=["lines", "no last line feed", "blank lines", "array", "pretty array"],
)
def test_a_batch_is_an_array_or_lines(cli, tmp_path, text) -> None:
    """JSON Lines and a JSON array are equivalent, regardless of whitespace."""
    (tmp_path / "tasks").write_bytes(text.encode())

    assert cli.json("enqueue-batch", "tasks") == {"task_ids": ["a", "b"]}


def test_only_a_line_feed_ends_a_line(cli) -> None:
    """Other Unicode line separators may occur inside a JSON string."""
    odd = "\u2028\u2029\x85\xa0"

    (task_id,) = cli.json("enqueue-batch", "-", input=lines(spec(brief={"text": odd})))["task_ids"]

    assert cli.json("tasks", "show", task_id)["brief"] == {"text": odd}


@pytest.mark.parametrize("command", ["enqueue-batch", "submit-batch"])
@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("{}\n{\n", "invalid JSON: line 2: "),
        ("{}\nNaN\n", "invalid JSON: line 2: "),
        ("[{}", "invalid JSON: "),
        ("[{}] x", "invalid JSON: "),
        (b'{"a": "\xff"}', "not UTF-8"),
        ("[" * 500_000, "invalid JSON: nested too deeply"),
    ],
)
def test_invalid_json_is_a_usage_error(cli, command, text, why) -> None:
    """Invalid JSON is a usage error that gives the line number."""
    assert f"Invalid value for 'FILE': {why}" in cli(command, "-", input=text, code=2).stderr


@pytest.mark.parametrize("command", ["enqueue-batch", "submit-batch"])
def test_unreadable_file_is_a_usage_error(cli, tmp_path, command) -> None:
    """The error names the missing file or the directory."""
    assert "cannot read absent: No such file" in cli(command, "absent", code=2).stderr
    assert "Is a directory" in cli(command, str(tmp_path), code=2).stderr


@pytest.mark.parametrize("command", ["enqueue-batch", "submit-batch"])
@pytest.mark.parametrize("text", ["", "[]", "1", '"q"', "null", "[[]]", "{}", '{"queue": "q"}'])
def test_the_store_rejects_json_that_is_not_a_batch(cli, command, text) -> None:
    """Empty batches and entries that are not tasks or results are `invalid_request`, and nothing is
    stored.
    """
    assert cli(command, "-", input=text, code=1).stderr.startswith("error: invalid_request: ")
    assert cli.json("tasks", "list")["tasks"] == []


def test_a_misspelled_field_gets_a_suggestion(cli) -> None:
    """An unknown field is reported with its line and a suggestion."""
    rejected = cli("enqueue-batch", "-", input=lines(spec(), {**spec(), "prority": 3}), code=1)

    expected = "error: invalid_request: tasks[1]: unknown field 'prority': did you mean 'priority'?"
    assert rejected.stderr.startswith(expected)


def test_enqueue_batch_is_atomic(cli) -> None:
    """One invalid task rejects the whole batch, and the error gives its position."""
    given = lines(*(spec() for _ in range(9)), spec(queue="absent"))

    rejected = cli("enqueue-batch", "-", input=given, code=1)

    assert rejected.stderr.startswith("error: not_found: tasks[9]: no queue absent")
    assert rejected.stdout == ""
    assert cli.json("counts")["queues"]["q"]["ready"] == 0


def test_submit_batch_prints_one_line_per_result(cli, leased) -> None:
    """Each result gets one line, in order, and the exit code is 0 if all are stored."""
    given = lines(
        {"task_id": leased[0], "fencing_token": 1, "output": {"n": 1}},
        {"task_id": leased[1], "fencing_token": 1, "ok": False, "error": "boom"},
        {"task_id": leased[0], "fencing_token": 1},
    )

    head, *rows = cli("submit-batch", "-", input=given).stdout.splitlines()

    assert head.split()[:2] == ["task", "outcome"]
    assert [row.split()[:2] for row in rows] == [
        [leased[0], "ok"],
        [leased[1], "failed"],
        [leased[0], "ok,"],
    ]
    assert "replayed" in rows[2]
    assert cli.json("tasks", "show", leased[1])["last_error"] == "boom"


def test_oversized_batch_is_rejected_before_the_rest_is_read(cli) -> None:
    """Input after the batch limit is not read."""
    outcome = {"task_id": "a", "fencing_token": 1}
    given = lines(*[outcome] * 101) + "no JSON"

    assert "at most 100 items" in cli("submit-batch", "-", input=given, code=1).stderr


def test_submit_batch_derives_idempotency_keys(cli, leased) -> None:
    """A missing or null idempotency key defaults to that of `tessera submit`, so resubmitting is a replay."""
    given = lines(
        {"task_id": leased[0], "fencing_token": 1},
        {"task_id": leased[1], "fencing_token": 1, "idempotency_key": None},
        {"task_id": leased[2], "fencing_token": 1, "idempotency_key": "mine"},
    )

    first = cli.json("submit-batch", "-", input=given)["results"]
    again = cli.json("submit-batch", "-", input=given)["results"]

    assert [result["idempotency_key"] for result in first] == [f"{leased[0]}:1", f"{leased[1]}:1", "mine"]
    assert again == [{**result, "replayed": True} for result in first]
    assert cli.json("submit", leased[0], "1", "null")["replayed"] is True


def test_submit_batch_exits_1_if_a_result_is_rejected(cli, leased) -> None:
    """Rejected results are reported by code in the table, in JSON and on stderr. The others are stored."""
    given = lines(
        {"task_id": leased[0], "fencing_token": 2},
        {"task_id": leased[1], "fencing_token": 1, "output": "kept"},
        {"task_id": "absent", "fencing_token": 1},
        {"task_id": leased[2], "fencing_token": 1, "idempotency_key": f"{leased[1]}:1"},
    )

    printed = cli("submit-batch", "-", input=given, code=1)
    results = cli.json("submit-batch", "-", input=given, code=1)["results"]

    assert printed.stderr == "error: 3 of 4 were rejected: idempotency_conflict, not_found, stale_lease\n"
    rows = printed.stdout.splitlines()[1:]
    assert [row.split()[1] for row in rows] == ["refused", "ok", "refused", "refused"]
    assert "stale_lease: The lease has expired" in rows[0]
    assert [result.get("code") for result in results] == [
        "stale_lease",
        None,
        "not_found",
        "idempotency_conflict",
    ]
    assert cli.json("tasks", "results", leased[1])["results"][0]["output"] == "kept"
    assert cli.json("tasks", "show", leased[0])["state"] == "leased"


def test_claim_with_a_limit_returns_a_list(cli, enqueue) -> None:
    """`--limit` claims up to that many tasks and always returns a list."""
    ids = [enqueue() for _ in range(4)]

    first = cli.json("claim", "q", "--worker", "w", "--limit", "3")
    rest = cli.json("claim", "q", "--worker", "w", "--limit", "3")

    assert [lease["task_id"] for lease in first["leases"]] == ids[:3]
    assert [lease["task_id"] for lease in rest["leases"]] == ids[3:]


def test_claim_with_a_limit_prints_one_line_per_lease(cli, enqueue) -> None:
    """Each lease is a line with its token and brief."""
    ids = [enqueue(brief={"n": n}) for n in range(2)]

    rows = cli("claim", "q", "--worker", "w", "--limit", "9").stdout.splitlines()[1:]

    assert [row.split()[:2] for row in rows] == [[task_id, "1"] for task_id in ids]
    assert [f'{{"n":{n}}}' in row for n, row in enumerate(rows)] == [True, True]


def test_an_empty_claim_with_a_limit(cli) -> None:
    """With no ready task, the exit code is 0 and the output has an empty list and a retry delay."""
    empty = cli.json("claim", "q", "--worker", "w", "--limit", "3")

    assert empty["leases"] == []
    assert 1 <= empty["retry_after_seconds"] <= 30
    assert cli("claim", "q", "--worker", "w", "--limit", "3").stdout.startswith("No task to claim.")


def test_claim_with_a_limit_waits_for_the_first(cli, enqueue) -> None:
    """`--wait` with `--limit` returns as soon as one task is available."""
    task_id = enqueue(delay_seconds=0.1)

    leases = cli.json("claim", "q", "--worker", "w", "--limit", "5", "--wait", "20")["leases"]

    assert [lease["task_id"] for lease in leases] == [task_id]


@pytest.mark.parametrize("limit", ["0", "101", "-1"])
def test_claim_limit_out_of_range_is_rejected(cli, enqueue, limit) -> None:
    """The store rejects a limit outside 1 to 100, and nothing is leased."""
    enqueue()

    rejected = cli("claim", "q", "--worker", "w", "--limit", limit, code=1)

    assert rejected.stderr.startswith("error: invalid_request: ")
    assert cli.json("counts")["queues"]["q"]["leased"] == 0
    cli("claim", "q", "--worker", "w", "--limit", "many", code=2)


def test_claim_of_several_queues(cli, store, enqueue) -> None:
    """A claim may name several queues, and takes from those that have tasks."""
    store.define_queue("other", weight=5)
    store.define_queue("third")
    ids = {enqueue(), enqueue(queue="other"), enqueue(queue="other")}

    single = cli.json("claim", "third", "q", "other", "third", "--worker", "w")
    batch = cli.json("claim", "third", "q", "other", "--worker", "w", "--limit", "9")["leases"]

    assert {single["task_id"], *(lease["task_id"] for lease in batch)} == ids
    assert cli.json("claim", "third", "q", "other", "--worker", "w")["lease"] is None
    assert cli("claim", "q", "absent", "--worker", "w", code=1).stderr.startswith("error: not_found: ")


def test_claim_needs_a_queue(cli) -> None:
    """A claim without a queue is a usage error."""
    assert "Missing argument 'QUEUE...'" in cli("claim", "--worker", "w", code=2).stderr


def test_batch_claim_is_idempotent(cli, enqueue) -> None:
    """The same idempotency key returns the same leases and claims no more tasks."""
    for _ in range(4):
        enqueue()
    claim = ("claim", "q", "--worker", "w", "--limit", "2", "--idempotency-key", "once")

    assert cli.json(*claim) == cli.json(*claim)
    assert cli.json("counts")["queues"]["q"]["leased"] == 2


def test_submit_batch_claims_the_next_tasks(cli, store, enqueue, leased) -> None:
    """`--claim` prints the new leases below the receipts. The claim's options require it."""
    ready = enqueue()
    given = lines({"task_id": leased[0], "fencing_token": 1})
    assert cli("submit-batch", "-", "--limit", "2", input=given, code=2)
    assert cli("submit-batch", "-", "--claim", "q", input=given, code=2)

    text = cli("submit-batch", "-", "--claim", "q", "--worker", "w2", "--kind", "k", input=given).stdout

    assert text.index(leased[0]) < text.index(ready)
    assert (store.task(leased[0]).state, store.task(ready).worker) == ("done", "w2")


def test_heartbeat_batch_reports_each_heartbeat(cli, leased) -> None:
    """One rejected heartbeat gives exit code 1."""
    given = lines({"task_id": leased[0], "fencing_token": 1}, {"task_id": leased[1], "fencing_token": 2})

    *_, first, second = cli("heartbeat-batch", "-", input=given, code=1).stdout.splitlines()

    assert first.split()[:2] == [leased[0], "extended"]
    assert second.split()[:2] == [leased[1], "refused"]
