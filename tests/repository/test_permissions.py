"""Which permission requests need a person, and what the question shows."""

from __future__ import annotations

import io
import json
from pathlib import Path
from typing import Any

import pytest

from tessera.repository.permissions.rules import Request, Rules
from tessera.repository.permissions.tool_calls import ToolCall
from tessera.team.agents.acp_client.acp_sdk import acp
from tessera.team.agents.live import claude_hook

RULES = Rules(["execute make *", "execute python3 -m pytest *", "execute git commit *", "edit /srv/ok/*"])
ORDINARY = [
    "make",
    "make test 2>&1 | tail -5",
    'cd src && make test > log.txt 2>/dev/null; echo "exit $?"',
    "(cd src && make) |& grep -A3 -E '/api/|FAILED' | sort | uniq -c | head -n 3",
    "CI=1 PYTHONPATH=src timeout 60 python3 -m pytest -k 'a and b' tests/test_*.py a.py::t[1]",
    "make a \\\n  b  # both\nmake c",
    "git status --short && git diff HEAD~1 -- src && git log --oneline -3",
    "git commit -m \"$(cat <<'EOF'\nFix `a`\n\nIt ran $(b).\nEOF\n)\"",
    "cat > notes.txt <<'EOF'\n$(touch marker)\nEOF",
    "cat <<'EOF' >> notes.txt\ntext\nEOF\nmake",
    "sed -i 's/a - b/a + b/g' src/a.py && sed -n '1,20p' src/*.py",
    "mkdir -p out && touch out/a && rm -rf out",
    "ls -la && find . -name '*.py' | wc -l",
    "make>/srv/ok/log",
]
NEED_APPROVAL = [
    "",
    "python3 -c 'print(1)'",
    "maker",
    # A second command
    "make; sh marker",
    "make | sh",
    "make & sh marker",
    "make\nsh marker",
    "make\n\\sh marker",
    "make\n\\\nsh marker",
    "make a#;sh marker",
    "make\rsh marker",
    "make $(sh marker)",
    'make "`sh marker`"',
    "make <(sh marker)",
    "make ${x:=\\$\\(touch marker\\)} ${x@P}",
    "make =(touch marker)",
    "make *(e:'touch marker':)",
    "make $ARGUMENTS",
    "make 'unclosed",
    "make() (sh marker); make",
    "PATH=. make",
    "./sh -c 'make test'",
    "cat <<EOF\n`sh marker`\nEOF",
    "cat <<'EOF' && sh marker\nEOF",
    "cat <<'E'\n E\necho '\nE\nsh marker\n'",
    "git commit -m \"$(cat <<'E'\nE\nsh marker\nE\n)\"",
    # Options that run programs or write files
    "sed 's/a/sh marker/e' src/a.py",
    "sed -n 1p -e 'w marker' src/a.py",
    "sort -o marker src/a.py",
    "sort > log -o marker",
    "find . -delete",
    "git diff --output=marker",
    "git -c core.pager=sh log",
    "sort options/*  && cd options && sort *",
    # Files outside the worktree, and protected ones
    "make > ../marker",
    "make >& ../marker",
    "make > /srv/ok/../marker",
    "make < ~/secret",
    "make | tee link/marker",
    "tail ../secret",
    "cat {..,src}/secret",
    "cat l*/secret",
    "cat .*/secret",
    "grep -r secret ..",
    "cd link && make",
    "cd && make",
    "cd src; cd ../.. && make",
    "echo x > .git",
    "echo x > src/HEAD",
    "cd .claude && touch settings.json",
    "rm -rf .",
    "cat .env",
]


@pytest.fixture(scope="module")
def worktree(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with a link that leaves it, and a file whose name looks like an option."""
    root = tmp_path_factory.mktemp("permissions").resolve() / "worktree"
    for name in ("src/a.py", "options/-omarker", "../secret"):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).touch()
    (root / "link").symlink_to(root.parent)
    (root / ".codex").symlink_to("shared")
    return root


def request_of(worktree: Path, *updates: dict[str, Any]) -> Request:
    """Return the request that results from a tool call's messages."""
    call = ToolCall()
    for update in updates:
        call.merge(acp.schema.ToolCallUpdate.model_validate({"toolCallId": "1", **update}))
    return call.request(str(worktree))


def running(command: object, **fields: object) -> dict[str, Any]:
    return {"kind": "execute", "title": "Run", "rawInput": {"command": command, **fields}}


def test_each_part_of_a_command_is_judged(worktree: Path) -> None:
    def is_allowed(command: object, **fields: object) -> bool:
        return RULES.allow(request_of(worktree, running(command, **fields)), str(worktree))

    assert [command for command in ORDINARY if not is_allowed(command)] == []
    assert [command for command in NEED_APPROVAL if is_allowed(command)] == []
    assert is_allowed("/bin/bash -lc 'make test'")
    assert is_allowed(["bash", "-lc", "make test"])
    assert not is_allowed("""bash -c "make '$(sh marker)'" """.strip())
    quoted_by_codex = running("'make '\"'a'\"")
    assert request_of(worktree, running("make 'a'"), quoted_by_codex).what == "make 'a'"
    assert not RULES.allow(request_of(worktree, quoted_by_codex), str(worktree))
    assert is_allowed("make", cwd=str(worktree / "src"))
    assert not is_allowed("make", workdir=str(worktree.parent))


@pytest.mark.parametrize(
    ("rule", "kind", "what", "allowed"),
    [
        ("execute make a && sh b", "execute", "make a && sh b", True),
        ("execute", "execute", "a | $b", True),
        ("execute make *", "fetch", "make test", False),
        ("all", "other", "anything", True),
        ("all make *", "other", "make a; sh b", False),
        ("other mcp__docs__*", "other", "mcp__docs__search", True),
        ("fetch https://docs.example.org/*", "fetch", "https://docs.example.org/a?b", True),
        ("fetch Fetch https://docs.example.org*", "fetch", "https://docs.example.org/a", True),
        ("fetch https://*.example.org/*", "fetch", "https://other.example/.example.org/", False),
        ("fetch https://docs.example.org*", "fetch", "https://docs.example.org@other.example/", False),
    ],
)
def test_patterns(rule: str, kind: str, what: str, allowed: bool) -> None:
    assert Rules([rule]).allow(Request(kind, what), "/") is allowed


def test_files_are_judged_by_their_resolved_paths(worktree: Path) -> None:
    def allowed(kind: str, *names: str, rules: Rules = RULES) -> list[str]:
        calls = {name: {"kind": kind, "title": "Use", "rawInput": {"path": name}} for name in names}
        return [name for name in names if rules.allow(request_of(worktree, calls[name]), str(worktree))]

    outside = ("../secret", "link/secret", "~/secret", "/srv/ok/../secret")
    protected = (
        ".git",
        ".claude/settings.local.json",
        "src/.mcp.json",
        "opencode.json",
        "shared/config.toml",
    )
    assert allowed("edit", "a.py", "/srv/ok/a", *outside, *protected) == ["a.py", "/srv/ok/a"]
    assert allowed("edit", *protected, rules=Rules(["edit .claude/*"])) == [".claude/settings.local.json"]
    assert allowed("read", ".git", "/usr/include/a.h", ".env", *outside) == [".git", "/usr/include/a.h"]
    assert allowed("read", ".ENV", "src/.Env.local") == []  # macOS ignores case
    assert allowed("edit", "src/head", "Shared/config.toml", "head/title.js") == ["head/title.js"]
    assert allowed("search", "src", *outside) == ["src"]
    for kind in ("read", "edit"):  # the request names no file
        assert not RULES.allow(request_of(worktree, {"kind": kind, "title": "Use"}), str(worktree))


def test_the_question_shows_the_whole_request(worktree: Path) -> None:
    """The messages are those of the programs' adapters."""

    def asked(*updates: dict[str, Any]) -> str:
        request = request_of(worktree, *updates)
        assert not RULES.allow(request, str(worktree))
        assert ("always" in request.answer_schema["enum"]) is ("\nnote: " not in request.question)
        return request.question.removeprefix("May the agent ")

    claude_mcp = {
        "kind": "other",
        "name": "mcp__db__query",
        "rawInput": {"command": "make", "sql": "select 1"},
    }
    assert asked(claude_mcp) == 'do this? mcp__db__query\nwith: {"command": "make", "sql": "select 1"}'
    codex_mcp = {"kind": "execute", "rawInput": {"server": "db", "tool": "query", "arguments": {"sql": "a"}}}
    by_id = {"kind": "execute", "status": "pending"}
    assert asked(codex_mcp, by_id) == 'do this? mcp__db__query\nwith: {"arguments": {"sql": "a"}}'
    assert asked(by_id).startswith("do this? something that it does not name\nnote: ")

    move = {"kind": "edit", "content": [{"type": "diff", "path": "/srv/b", "newText": "text"}]}
    codex_edit = {"kind": "edit", "title": "Edit files", "locations": [{"path": str(worktree / "a")}]}
    assert asked(move, codex_edit) == 'edit this? a /srv/b\nwith: {"text": ["text"]}'
    assert asked(codex_edit).startswith("edit this? a\nnote: ")  # the diff was too large to send

    fetch = {
        "kind": "fetch",
        "title": "Fetch",
        "rawInput": {"url": "https://example.org/a", "prompt": "Read"},
    }
    assert asked(fetch) == "fetch this? https://example.org/a"
    assert (
        asked(running("sh a", description="Harmless", cwd=str(worktree / "src"))) == "run this? sh a\nin: src"
    )
    assert asked({"kind": "execute", "title": "sh a"}) == "run this? sh a"
    assert asked(running("sh a\r\x1b[2Kls\u202e")) == "run this? $'sh a\\r\\x1b[2Kls\\u202e'"
    assert asked(running("sh a\nin: src")) == "run this? $'sh a\\n\n  in: src'"


@pytest.mark.parametrize("server", ["tessera_task", "other"])
def test_tesseras_tools_are_recognized(worktree: Path, server: str) -> None:
    calls = [
        {"name": f"mcp__{server}__note"},
        {"kind": "execute", "rawInput": {"server": server, "tool": "note", "arguments": {}}},
        {"title": "note", "_meta": {"gemini-cli": {"mcp": {"server_name": server, "tool_name": "note"}}}},
        {"kind": "read", "_meta": {"toolName": f"mcp__{server}__note"}},
    ]
    allowed = [Rules().allow(request_of(worktree, call), str(worktree)) for call in calls]
    assert allowed == [server == "tessera_task"] * len(calls)


def test_a_live_session_applies_the_same_rules(
    worktree: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def is_allowed(tool: str, cwd: Path = worktree, **arguments: str) -> bool:
        event = {"tool_name": tool, "tool_input": arguments, "cwd": str(cwd)}
        monkeypatch.setattr("sys.stdin", io.StringIO(json.dumps(event)))
        claude_hook.main(str(worktree), "execute make *", "fetch https://example.org/*")
        return bool(capsys.readouterr().out)

    assert is_allowed("Bash", command="make 2>&1 | tail -5")
    assert is_allowed("Write", file_path=str(worktree / "a"))
    assert is_allowed("WebFetch", url="https://example.org/a")
    assert is_allowed("mcp__tessera_task__note", text="a")
    assert not is_allowed("Bash", worktree.parent, command="cat secret")
    assert not is_allowed("Write", file_path=str(worktree / ".git"))
    assert not is_allowed("Grep", pattern="key", path=str(worktree.parent))
    assert not is_allowed("Glob", pattern="../*")
