"""JSON and durations on the command line."""

from __future__ import annotations

import pytest


@pytest.mark.parametrize(
    "text",
    [
        '{"n": 1} x',
        '{"n": NaN}',
        '{"n": -Infinity}',
        "{'n': 1}",
        "",
        '{"n": 1',
        '{"n": 1, "n": 2}',
        "[" * 9999,
    ],
)
def test_invalid_json_is_a_usage_error(cli, text) -> None:
    """Invalid JSON is a usage error that names the argument, and nothing is stored."""
    rejected = cli("enqueue", "q", "k", text, code=2)

    assert "Error: invalid JSON" in rejected.stderr
    assert cli.json("tasks", "list")["tasks"] == []


def test_unquoted_string_gets_a_quoting_hint(cli) -> None:
    """For a bare word such as `allow`, the error shows how to quote a JSON string in the shell."""
    rejected = cli("questions", "answer", "q_1", "allow", code=2)
    assert """a string needs its own quotes, as in '"yes"'""" in rejected.stderr


def test_brief_from_a_file_and_from_standard_input(cli, tmp_path) -> None:
    """`@file` and `-` read the document as UTF-8."""
    (tmp_path / "brief.json").write_text('{"from": "é"}\n', encoding="utf-8")
    cli("enqueue", "q", "k", "@brief.json")
    cli("enqueue", "q", "k", "-", input='{"from": "stdin"}')

    briefs = [task["brief"] for task in cli.json("tasks", "list")["tasks"]]

    assert briefs == [{"from": "é"}, {"from": "stdin"}]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_windows_encodings_are_accepted(cli, store, tmp_path, encoding) -> None:
    """Byte order marks and UTF-16 are accepted on standard input, in files and in key files."""
    text = '{"grün": 1}\r\n'
    (tmp_path / "brief.json").write_text(text, encoding=encoding)
    key = store.issue_key(queues=["q"], kinds=["k"]).key
    (tmp_path / "key").write_text(f"{key}\r\n", encoding=encoding)

    cli("enqueue", "q", "k", "@brief.json", "--key-file", "key")
    cli("enqueue", "q", "k", "-", input=text.encode(encoding))

    assert [task["brief"] for task in cli.json("tasks", "list")["tasks"]] == [{"grün": 1}] * 2


def test_endless_input_is_rejected_at_the_size_limit(cli) -> None:
    """Input beyond the size limit is not read."""
    assert "more than 16,777,216 bytes" in cli("enqueue", "q", "k", "@/dev/zero", code=2).stderr


def test_missing_file_is_a_usage_error(cli) -> None:
    """A missing file is a usage error that names it."""
    assert "cannot read absent.json: No such file" in cli("enqueue", "q", "k", "@absent.json", code=2).stderr


def test_invalid_utf8_is_a_usage_error(cli) -> None:
    """Invalid UTF-8 is rejected."""
    assert "not UTF-8" in cli("enqueue", "q", "k", "-", input=b'{"n": "\xff"}', code=2).stderr


def test_the_store_validates_the_brief(cli) -> None:
    """The store, not the command, rejects valid JSON that is not a valid brief."""
    assert cli("enqueue", "q", "k", "[]", code=1).stderr.startswith("error: invalid_request: ")
    assert cli("enqueue", "q", "k", '{"n": 9007199254740993}', code=1).stderr.startswith(
        "error: invalid_request"
    )


@pytest.mark.parametrize("seconds", ["nan", "inf", "-1", "soon"])
def test_a_duration_is_a_finite_number(cli, seconds) -> None:
    """NaN, infinity, negative numbers and words are rejected as durations."""
    cli("enqueue", "q", "k", "{}", "--delay", seconds, code=2)


def test_unopenable_store_gives_a_one_line_error(cli, tmp_path) -> None:
    """A path that is not a store gives a one-line error and exit code 1."""
    rejected = cli("queues", "list", "--store", str(tmp_path), code=1)

    assert rejected.stderr.startswith("error: unavailable: ")
    assert len(rejected.stderr.splitlines()) == 1


def test_store_option_wins_over_the_environment(cli, tmp_path) -> None:
    """`--store` overrides TESSERA_STORE."""
    cli("records", "put", "s", "k", "1", "--store", str(tmp_path / "other.db"))
    assert cli.json("records", "stores", "--store", str(tmp_path / "other.db")) == {
        "stores": ["s"],
        "next": None,
    }
    assert cli.json("records", "stores") == {"stores": [], "next": None}


def test_the_task_list_shows_a_delay_until_it_has_passed(cli, store) -> None:
    cli("enqueue", "q", "Send tomorrow", "--delay", "1d", "--id", "tm")
    listed = cli("tasks", "list").stdout
    assert "delayed until" in listed.lower()
    assert store.task("tm").not_before[:19].replace("T", " ") in listed

    cli("enqueue", "past", "Send now", "--delay", "0.001")
    assert "delayed" not in cli("tasks", "list", "--queue", "past").stdout.lower()


def test_durations_have_one_syntax_everywhere(cli) -> None:
    """`5m` works as a delay and as a queue setting."""
    task_id = cli("enqueue", "q", "k", "{}", "--delay", "5m").stdout.strip()
    task = cli.json("tasks", "show", task_id)

    assert task["not_before"] > task["created_at"]
    assert cli.json("queues", "define", "q", "--lease-seconds", "10m")["lease_seconds"] == 600
    assert "not a whole number" in cli("queues", "define", "q", "--lease-seconds", "1.5", code=2).stderr
    assert "not a duration" in cli("enqueue", "q", "k", "{}", "--delay", "5_0", code=2).stderr
