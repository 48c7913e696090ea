"""The output, prompts and exit codes of `tessera mail`."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from tessera.cli.main import main

FILENAME = r"\d{13}-[0-9a-z]{6}\.md"


class MessageCli:
    """Runs `tessera mail` against one catalog."""

    def __init__(self, catalog: Path) -> None:
        self.catalog = catalog
        self.env = {**os.environ, "TESSERA_CATALOG": str(catalog), "COLUMNS": "100"}

    def __call__(self, *args: str, code: int = 0, input: str | bytes | None = None, **env: str) -> Result:
        """Run a command and assert its exit code."""
        result = CliRunner().invoke(main, ["message", *args], env={**self.env, **env}, input=input)
        if result.exception and not isinstance(result.exception, SystemExit):
            raise result.exception
        assert result.exit_code == code, result.output
        return result


@pytest.fixture
def message(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> MessageCli:
    """The `tessera mail` command, on a catalog with the agents Alice and Bob."""
    monkeypatch.delenv("ST_AGENT", raising=False)
    command = MessageCli(tmp_path / "catalog")
    command("agents", "add", "h.alice")
    command("agents", "add", "h.bob", "--name", "Bob")
    return command


def parsed(result: Result) -> Any:
    import json

    return json.loads(result.stdout)


def test_unread_is_the_acting_agents_mail(message: MessageCli) -> None:
    message("send", "h.bob", "for Bob")
    message("send", "h.alice", "for Alice")
    message("send", "operator", "for the user", "--as", "h.bob")

    assert "for Bob" in message("unread", TESSERA_AGENT="h.bob").stdout
    assert "No unread" in message("unread", "--as", "h.bob").stdout
    alice = parsed(message("agents", "show", "h.alice", "--json"))["id"]
    assert "for Alice" in message("unread", ST_AGENT=alice).stdout
    message("unread", TESSERA_AGENT="h.unknown", code=1)
    message("unread", TESSERA_TASK_ID="t_1", code=2)
    assert "for the user" in message("unread").stdout


def test_sent_defaults_to_the_user_as_send_does(message: MessageCli) -> None:
    assert parsed(message("sent", "--json"))["messages"] == []
    filename = message("send", "h.bob", "hi").stdout.strip()
    assert filename in message("sent").stdout
    message("sent", TESSERA_TASK_ID="t_1", code=2)


def test_send_read_and_reply(message: MessageCli) -> None:
    """`send`, `ls`, `read`, `reply`, `archive`, `thread` and `sent` print the specified format."""
    sent = message(
        "send", "h.bob", "--as", "h.alice", "-m", "please look", "--subject", "pull 7", "--tags", "a,b"
    )
    assert re.fullmatch(FILENAME + "\n", sent.stdout)
    filename = sent.stdout.strip()
    bob = parsed(message("agents", "show", "h.bob", "--json"))["id"]

    assert (
        message("ls", "h.bob").stdout == f"# 1 message(s) in h.bob inbox\n{filename}  from h.alice  pull 7\n"
    )
    assert message("read", "h.bob", filename).stdout == (
        "from:        h.alice\nsubject:     pull 7\ntags:        a, b\n\nplease look\n"
    )
    reply = message("reply", filename, "--as", "h.bob", input="fine\n").stdout.strip()
    assert message("archive", "h.bob", filename).stdout == "archived\n"
    assert message("ls", "--as", "h.bob", "--archive", "--count").stdout == "1\n"
    assert message("thread", "h.alice", reply, "--tree").stdout == (
        f"{filename}  from h.alice  pull 7\n  {reply}  from h.bob  re: pull 7\n"
    )
    listed = parsed(message("sent", "h.alice", "--json"))
    assert [row["to"] for row in listed["messages"]] == [bob]
    since = listed["coverage"]["since"]
    assert message("sent", "h.alice").stdout == (
        f"# 1 sent message(s) for h.alice (since {since})\n{filename}  to h.bob  pull 7\n"
    )


def test_json_output(message: MessageCli) -> None:
    """`--json` prints one line with the tag first. It omits absent fields, and the body unless requested."""
    filename = parsed(message("send", "h.bob", "--as", "h.alice", "-m", "x", "--json"))["filename"]
    bob = parsed(message("agents", "show", "h.bob", "--json"))
    line = message("sent", "h.alice", "--json").stdout

    assert line.endswith("}\n")
    assert line.count("\n") == 1
    assert line.startswith('{"coverage":{"_tag":"since","since":')
    assert line.split('"messages":')[1] == (
        f'[{{"filename":"{filename}","ts":{filename[:13]},"to":"{bob["id"]}","subject":null,"inReplyTo":null,"tags":[],'
        '"priority":null,"toAddress":"h.bob","toKind":"agent"}]}\n'
    )
    (row,) = parsed(message("sent", "h.alice", "--json", "--include-body"))["messages"]
    assert row["body"] == "x\n"
    (row,) = parsed(message("ls", "h.bob", "--json"))
    assert list(row) == ["filename", "ts", "from", "subject", "inReplyTo", "tags", "priority", "fromId"]
    assert parsed(message("read", "h.bob", filename, "--json"))["body"] == "x\n"
    assert parsed(message("thread", "h.bob", filename, "--json")) == [
        {"filename": filename, "from": "h.alice", "subject": None, "inReplyTo": None, "depth": 0}
    ]
    assert parsed(message("archive", "h.bob", filename, "--json")) == {"archived": filename}
    report = parsed(message("verify", "--json"))
    assert report["ok"]
    assert [(agent["address"], agent["messages"]) for agent in report["agents"]] == [
        ("h.alice", 1),
        ("h.bob", 0),
    ]
    assert [agent["name"] for agent in parsed(message("agents", "list", "--json"))["agents"]] == [None, "Bob"]
    assert bob["retired"] is False


def test_body_from_stdin_is_validated(message: MessageCli) -> None:
    """A byte order mark is stripped from stdin, and empty or oversized input is rejected.

    Empty input usually means that the previous command in the pipeline failed.
    """
    words = ("send", "h.bob", "--as", "h.alice")
    sent = message(*words, input=b"\xef\xbb\xbfhello").stdout.strip()
    assert parsed(message("read", "h.bob", sent, "--json"))["body"] == "hello\n"
    assert "pass -m '' to send an empty message" in message(*words, input=b"", code=2).stderr
    message(*words, "-m", "")
    longest = "é" * 2**19
    message(*words, input=b"\xef\xbb\xbf" + longest.encode())
    assert "larger than 1,048,576 bytes" in message(*words, input=(longest * 2).encode(), code=1).stderr
    assert len(parsed(message("ls", "h.bob", "--json"))) == 3


def test_a_recipient_is_named_by_id(message: MessageCli) -> None:
    """`sent --to` takes an id. An address is rejected, because an empty list would read as "never wrote to
    them". An unknown id gives an empty list and a warning.
    """
    bob = parsed(message("agents", "show", "h.bob", "--json"))["id"]
    alice = parsed(message("agents", "show", "h.alice", "--json"))["id"]
    message("send", "h.bob", "--as", "h.alice", "-m", "x")

    assert message("sent", "h.alice", "--to", bob, "--count").stdout == "1\n"
    assert message("sent", "h.alice", "--to", alice, "--count").stdout == "0\n"
    rejected = message("sent", "h.alice", "--to", "h.bob", "--count", code=2)
    assert rejected.stdout == ""
    assert f"--to takes a recipient's id, not 'h.bob': it is the address of {bob}" in rejected.stderr
    unknown = message("sent", "h.alice", "--to", "nobody", "--count")
    assert unknown.stdout == "0\n"
    assert "warning: no agent has the id 'nobody'" in unknown.stderr


def test_count_requires_complete_coverage(message: MessageCli) -> None:
    """`--count` prints a number, even with `--json`, or fails with empty stdout if coverage is incomplete."""
    rejected = message("sent", "h.alice", "--count", "--json", code=1)
    assert (rejected.stdout, rejected.stderr) == (
        "",
        "error: incomplete_coverage: cannot count sent messages: this agent has no sent-message history"
        " yet. Tessera starts recording one when the agent first sends a message\n",
    )
    assert message("sent", "h.alice").stdout == "# 0 sent message(s) for h.alice (unavailable)\n"
    message("send", "h.bob", "--as", "h.alice", "-m", "x")
    assert message("sent", "h.alice", "--count", "--json").stdout == "1\n"
    assert message("sent", "h.alice", "--count", "--since", str(2**64 - 1)).stdout == "0\n"
    sent = message.catalog / "agents/h/alice/resources/sent"
    (row,) = (sent / "messages").iterdir()
    record = (
        row.read_bytes().replace(b"x\\n", b"y\\n").replace(row.name[:20].encode(), b"1800000000000-aaaaaa")
    )
    record = record.replace(f'"ts":{row.name[:13]}'.encode(), b'"ts":1800000000000')
    import hashlib

    (sent / "pending" / f"{hashlib.sha256(record).hexdigest()}.json").write_bytes(record)
    rejected = message("sent", "h.alice", "--count", code=1)
    assert "while sends are unfinished (1 running or interrupted)" in rejected.stderr
    assert "; 1 pending)\n" in message("sent", "h.alice").stdout


def test_agent_selection_precedence(message: MessageCli) -> None:
    """A positional address takes precedence over `--as` and TESSERA_AGENT, and those over the id in ST_AGENT.

    `--id` cannot be combined with an address or `--as`.
    """
    message("send", "h.bob", "--as", "h.alice", "-m", "x")
    alice, bob = (parsed(message("agents", "show", name, "--json"))["id"] for name in ("h.alice", "h.bob"))
    count = ("ls", "--count")

    assert message(*count, "h.bob", "--as", "h.alice").stdout == "1\n"
    assert message(*count, "--as", "h.bob", ST_AGENT=alice).stdout == "1\n"
    assert message(*count, TESSERA_AGENT="h.bob", ST_AGENT=alice).stdout == "1\n"
    assert message(*count, ST_AGENT=bob).stdout == "1\n"
    assert message(*count, "--id", bob, TESSERA_AGENT="h.alice").stdout == "1\n"
    assert "--id cannot be combined" in message(*count, "--id", bob, "h.bob", code=2).stderr
    assert "--id cannot be combined" in message(*count, "--id", bob, "--as", "h.bob", code=2).stderr
    assert "no agent specified" in message(*count, code=2).stderr
    assert "no agent 'h.bob'" in message(*count, ST_AGENT="h.bob", code=1).stderr
    assert "no agent" in message(*count, TESSERA_AGENT=bob, code=1).stderr
    assert message("send", "--to-id", bob, ST_AGENT=alice, input="y").exit_code == 0
    assert (
        "exactly one of TO and --to-id" in message("send", "h.bob", "--to-id", bob, "-m", "x", code=2).stderr
    )
    assert "unexpected argument" in message("read", "a", "b", "c", "--as", "h.bob", code=2).stderr


def test_control_characters_are_escaped(message: MessageCli) -> None:
    """Control characters in a message are escaped, except with `--raw`."""
    inbox = message.catalog / "agents/h/bob/resources/inbox"
    name = "1700000000000-aaaaaa.md"
    content = "---\nfrom: h\x1b[2J\nsubject: s\u202e\n---\nb\x1b]0;x\x07\r\n".encode()
    (inbox / name).write_bytes(content)

    for args in (("ls", "h.bob"), ("read", "h.bob", name), ("thread", "h.bob", name)):
        assert not re.search(r"[\x00-\x09\x0b-\x1f\u202e]", message(*args).stdout)
    assert message("read", "h.bob", name, "--raw").stdout_bytes == content


def test_body_must_be_utf8(message: MessageCli) -> None:
    """The body comes from `-m` or stdin, and must be UTF-8."""
    filename = message("send", "h.bob", "--as", "h.alice", input="zwei\nZeilen ä").stdout.strip()
    assert message("read", "h.bob", filename).stdout.endswith("\n\nzwei\nZeilen ä\n")
    assert "not UTF-8" in message("send", "h.bob", "--as", "h.alice", input=b"\xff", code=2).stderr
    rejected = message("send", "h.bob", "--as", "h.alice", "-m", "x", "--subject", "a\nb", code=1)
    assert rejected.stderr.startswith("error: invalid_request: subject: ")
    assert message("ls", "h.bob", "--count").stdout == "1\n"


def test_add_move_and_retire_agents(message: MessageCli) -> None:
    """`add` prints the id, `move` and `retire` print the updated agent, and an invalid declaration exits
    1.
    """
    added = message("agents", "add", "h.carol", "--id", "legacy-1").stdout
    assert added == "legacy-1\n"
    assert message("agents", "move", "h.carol", "h.caroline").stdout == "legacy-1  h.caroline\n"
    assert message("agents", "retire", "--id", "legacy-1").stdout == "legacy-1  (retired)\n"
    assert "path:     agents/h/carol" in message("agents", "show", "--id", "legacy-1").stdout
    assert "exactly one of ADDRESS and --id" in message("agents", "retire", code=2).stderr
    assert message("migrate-ids").stdout == "# 0 agent(s) changed\n"
    (message.catalog / "agents/h/carol/agent.json").write_text("{")
    listed = message("agents", "list", code=1)
    assert len(listed.stdout.splitlines()) == 2
    assert "agents/h/carol/agent.json" in listed.stderr
    verified = message("verify", code=1)
    assert verified.stdout.endswith("# 2 agent(s), 1 damaged\n")


def test_verify_reports_a_damaged_ledger(message: MessageCli) -> None:
    """`verify` exits 1 and describes a damaged ledger, for one agent and for all."""
    message("send", "h.bob", "--as", "h.alice", "-m", "x")
    assert message("verify", "h.alice").stdout.startswith("ok   h.alice  1 message(s), since ")
    (message.catalog / "agents/h/alice/resources/sent/index.json").unlink()
    for args in (("verify",), ("verify", "h.alice")):
        assert (
            "BAD  h.alice  the index of the agent's sent messages is missing" in message(*args, code=1).stdout
        )
    rejected = message("sent", "h.alice", code=1)
    assert (rejected.stdout, rejected.stderr[:22]) == ("", "error: ledger_damaged:")
    assert "restore only that file from a backup" in rejected.stderr


def test_abandon_needs_confirmation(message: MessageCli) -> None:
    """`abandon` shows what would be lost and asks for confirmation, unless `--yes` is given."""
    from tests.messages.catalog_helpers import run

    died = run(message.catalog, "send", "h.bob", "--as", "h.alice", "-m", "x", at="message.active")
    assert died.returncode == 137
    declined = message("abandon", "--as", "h.alice", input="n\n", code=1)
    assert "delivered: no" in declined.stderr
    assert "Abandon this message?" in declined.stderr
    assert "; 1 pending)" in message("sent", "h.alice").stdout
    assert message("abandon", "--as", "h.alice", "--yes").stdout.startswith("abandoned: message ")
    rejected = message("abandon", "--as", "h.alice", code=1)
    assert rejected.stderr == "error: not_found: nothing to abandon: the agent has no partly sent message\n"


def test_the_default_catalog(message: MessageCli, tmp_path: Path) -> None:
    """The catalog defaults to the user's state directory. TESSERA_EVAL_REQUESTER names an extra mailbox."""
    env = {"TESSERA_CATALOG": "", "XDG_STATE_HOME": str(tmp_path / "state")}
    message("agents", "add", "h.zoe", **env)
    (tmp_path / "state/tessera/catalog/judge/inbox").mkdir(parents=True)

    assert (tmp_path / "state/tessera/catalog/agents/h/zoe/agent.json").exists()
    message("send", "judge", "--as", "h.zoe", "-m", "x", TESSERA_EVAL_REQUESTER="judge", **env)
    assert "unavailable" in message("sent", "h.zoe", **env).stdout


def test_since_accepts_dates_durations_and_timestamps(message: MessageCli) -> None:
    """`--since` accepts a date, a duration, and a Unix time in seconds or milliseconds."""
    message("send", "h.bob", "--as", "h.alice", "-m", "now")

    counted = [
        message("ls", "h.bob", "--count", "--since", since).stdout.strip()
        for since in ("2026-01-01", "2h", "1767225600", "1767225600000", "2999-01-01", "32472144000")
    ]

    assert counted == ["1", "1", "1", "1", "0", "0"]
    assert (
        "not a valid time: expected a date" in message("ls", "h.bob", "--since", "01/02/2026", code=2).stderr
    )


def test_an_agent_that_only_st2_declares_is_reported(message: MessageCli) -> None:
    directory = message.catalog / "agents/h/carol"
    directory.mkdir()
    (directory / "agent.kdl").write_text('agent "carol" { host "h" }\n')
    assert "agents add h.carol" in message("agents", "list").stderr
    assert "agents add h.carol" in message("verify").stderr

    message("agents", "add", "h.carol", "--id", "h.carol")
    assert "warning" not in message("verify").stderr


@pytest.mark.parametrize("listing", [("ls", "h.bob"), ("sent", "h.alice")])
def test_a_listing_is_limited_only_on_request_or_in_a_terminal(
    message: MessageCli, monkeypatch: pytest.MonkeyPatch, listing: tuple[str, str]
) -> None:
    """A terminal is told what was left out, and programs get every message."""
    names = sorted(message("send", "h.bob", "--as", "h.alice", "-m", "hi").stdout.strip() for _ in range(3))
    monkeypatch.setattr("tessera.cli.message.options.TERMINAL_MESSAGES_MAX", 2)

    def listed(*options: str) -> list[str]:
        return re.findall(FILENAME, message(*listing, *options).stdout)

    assert listed() == names
    assert listed("--limit", "1") == names[-1:]
    assert "omit --limit" in message(*listing, "--count", "--limit", "1", code=2).stderr
    monkeypatch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda self: True, raising=False)
    assert listed() == names[-2:]
    assert "These are the newest 2" in message(*listing).stderr
    assert listed("--json") == listed("--limit", "3") == names
    assert message(*listing, "--count").stdout == "3\n"
