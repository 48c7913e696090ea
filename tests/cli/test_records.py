"""The `records` and `feeds` commands."""

from __future__ import annotations

import json
import signal

from tests.cli.conftest import TIMEOUT_SECONDS


def test_put_and_get(cli, store) -> None:
    """`put` reads a value from an argument or stdin. `get` prints the value, or the record with `--json`."""
    cli("records", "put", "facts", "capital", '{"is": "Paris"}')
    cli("records", "put", "facts", "capital", "-", "--expected-version", "1", input=b'["Rome", "\\u00e9"]')

    assert cli("records", "get", "facts", "capital").stdout == '["Rome","é"]\n'
    assert cli.json("records", "get", "facts", "capital", "--version", "1")["value"] == {"is": "Paris"}
    assert [
        version["version"] for version in cli.json("records", "history", "facts", "capital")["versions"]
    ] == [
        1,
        2,
    ]
    assert cli("records", "stores").stdout == "facts\n"
    rejected = cli("records", "put", "facts", "capital", "1", code=1)
    assert rejected.stderr.startswith("error: version_conflict: the record is at version 2,")
    assert "not_found" in cli("records", "get", "facts", "absent", code=1).stderr


def test_lists(cli, store) -> None:
    """Lists and histories print one line per version, and the cursor for the next page."""
    assert "No records found" in cli("records", "list", "s").stdout
    assert "Write a record" in cli("records", "stores").stdout
    for n in range(3):
        store.put_record("s", f"k{n}", {"n": n})
    store.put_record("s", "k0", 1, 1)

    result = cli("records", "list", "s", "--prefix", "k", "--limit", "2")
    assert result.stderr == "More: --after k1\n"
    assert [record["key"] for record in cli.json("records", "list", "s", "--after", "k1")["records"]] == [
        "k2"
    ]
    result = cli("records", "history", "s", "k0", "--limit", "1")
    assert '{"n":0}' in result.stdout
    assert result.stderr == "More: --after 1\n"


def test_put_batch_is_atomic(cli, store, tmp_path) -> None:
    """A batch file, as JSON Lines or an array, is written atomically."""
    writes = [{"store": "s", "key": f"k{n}", "value": n} for n in range(3)]
    lines = tmp_path / "writes.jsonl"
    lines.write_text("\n".join(map(json.dumps, writes)))

    assert len(cli.json("records", "put-batch", str(lines))["records"]) == 3
    rejected = cli("records", "put-batch", "-", input=json.dumps(writes[::-1]).encode(), code=1)
    assert rejected.stderr.startswith("error: version_conflict: writes[0]: the record is at version 1,")


def test_feeds(cli, store) -> None:
    """Publishing prints the cursor. Polling prints the items after a cursor, or says that there are none."""
    assert "No feeds" in cli("feeds", "list").stdout
    assert cli("feeds", "publish", "f", '{"a": 1}').stdout == "1\n"
    assert cli("feeds", "publish", "f", "2").stdout == "2\n"

    assert '{"a":1}' in cli("feeds", "poll", "f").stdout
    page = cli.json("feeds", "poll", "f", "--after", "1")
    assert ([item["payload"] for item in page["items"]], page["next"]) == ([2], 2)
    assert cli("feeds", "poll", "f", "--after", "2").stdout == "No items after cursor 2.\n"
    assert cli.json("feeds", "list")["feeds"][0]["head"] == 2


def test_following_a_feed(cli, store) -> None:
    """`--follow` prints one line per item, including items published later, until Ctrl-C."""
    store.publish_feed("f", "first")
    with cli.process("feeds", "poll", "f", "--follow", "--json") as reader:
        seen = [json.loads(reader.stdout.readline())]
        for n in range(3):
            store.publish_feed("f", n)
            seen.append(json.loads(reader.stdout.readline()))
        reader.send_signal(signal.SIGINT)
        assert reader.wait(TIMEOUT_SECONDS) == 0
    assert [(item["cursor"], item["payload"]) for item in seen] == [(1, "first"), (2, 0), (3, 1), (4, 2)]
