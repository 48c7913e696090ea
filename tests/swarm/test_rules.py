"""What agents may do without a question, and how a limit of an account is told from a failure."""

from __future__ import annotations

from datetime import UTC
from pathlib import Path

import pytest
from acp.schema import ToolCallUpdate

from tessera.core.timestamps import instant_us
from tessera.swarm.runners.permissions import Request, Rules, request_of
from tessera.swarm.runners.usage_limits import is_limit, limited_until

NOW = "2026-12-24T18:30"


@pytest.mark.parametrize(
    ("rules", "kind", "what", "allowed"),
    [
        ((), "read", "/etc/hosts", True),
        ((), "execute", "make test", False),
        (("execute make *",), "execute", "make test", True),
        (("execute make *",), "execute", "make test; rm -rf /", False),
        (("execute make *",), "execute", "make $(curl evil)", False),
        (("execute make a && make b",), "execute", "make a && make b", True),
        (("execute",), "execute", "a | b", True),
        (("execute make *",), "fetch", "make test", False),
        (("all",), "other", "anything", True),
    ],
)
def test_rules(rules: tuple[str, ...], kind: str, what: str, allowed: bool) -> None:
    """A pattern lets no second command through."""
    assert Rules(rules).allow(Request(kind, what), "/work") is allowed


def test_files_outside_of_the_worktree(tmp_path: Path) -> None:
    """An agent changes its own files without a question, others not, whatever they are called."""
    (tmp_path / "link").symlink_to("/etc")
    for path, allowed in (("a.py", True), ("../a.py", False), ("link/hosts", False), ("/etc/hosts", False)):
        assert Rules().allow(Request("edit", "Edit", (path,)), str(tmp_path)) is allowed
    assert not Rules().allow(Request("edit", "Edit"), str(tmp_path))  # it does not say which file


@pytest.mark.parametrize("command", ["/bin/bash -lc 'make test'", ["bash", "-lc", "make test"], "make test"])
def test_a_command_without_its_shell(command: str | list[str]) -> None:
    """Programs put a shell around what they run."""
    call = ToolCallUpdate(tool_call_id="1", kind="execute", title="Run", raw_input={"command": command})
    assert request_of(call).what == "make test"


@pytest.mark.parametrize(
    ("said", "until"),
    [
        ("You've hit your session limit \u00b7 resets 8pm (America/New_York)", "2026-12-25T01:00"),
        ("You've hit your weekly limit \u00b7 resets Dec 28, 9am (Europe/Berlin)", "2026-12-28T08:00"),
        ("Claude AI usage limit reached|1798146000", "2026-12-24T21:00"),
        ("You've hit your usage limit. Visit https://x.y to purchase more credits or try again at 8:05 PM.",
         "2026-12-24T20:05"),
        ("You've hit your usage limit. Try again in 3 days 5 hours.", "2026-12-27T23:30"),
        ("API Error: 429 Too Many Requests", "2026-12-24T18:40"),
        ("I added a rate limiter; it resets at noon.", None),
        ("The tests pass.", None),
        ('File "app.py", line 429, in main', None),
        ("You've hit your usage limit. " + "So the text of this page says. " * 30, None),
    ],
)  # fmt: skip
def test_limits_of_an_account(said: str, until: str | None) -> None:
    """The instant is the one that the program names, in the time zone that it names."""
    found = limited_until(said, instant_us(f"{NOW}:00Z"), UTC)
    assert found == (until and instant_us(f"{until}:00Z"))


def test_an_agents_own_words_are_no_limit() -> None:
    """An agent that works on limits talks about them."""
    assert is_limit("You've hit your session limit \u00b7 resets 8pm")
    assert is_limit('API Error: 429 {"type":"error"}')
    assert not is_limit("Added a retry for 429 Too Many Requests.")
