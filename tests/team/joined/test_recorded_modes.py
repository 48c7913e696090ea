"""Plan and read-only modes, in transcripts like those that the real programs write."""

import json

import pytest

from tessera.wake.sessions import claude, codex

CALL = {
    "message": {"role": "assistant", "content": [{"type": "tool_use", "id": "c", "name": "mcp__t__tell"}]}
}
OUTPUT = {"type": "user", "message": {"role": "user"}, "toolUseResult": {"permissionMode": "plan"}}


def prompt(mode):
    return {"type": "user", "message": {"role": "user", "content": "x" * 2**20}, "permissionMode": mode}


def notice(kind):
    return {"type": "attachment", "attachment": {"type": kind}}


def settings(mode, *access):
    files = {"type": "restricted", "entries": [{"access": each} for each in access]}
    profile = {"file_system": files} if access else {"type": "disabled"}
    return {"collaboration_mode": {"mode": mode}, "permission_profile": profile}


def append(path, *entries):
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.writelines(json.dumps(each, separators=(",", ":")) + "\n" for each in entries)


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ([prompt("plan")], True),
        ([prompt("plan"), prompt("auto"), OUTPUT], False),
        ([prompt("auto"), notice("plan_mode")], True),
        ([prompt("plan"), notice("plan_mode_exit")], False),
    ],
)
def test_claude_codes_latest_mode_counts(tmp_path, entries, expected):
    append(tmp_path / "projects/api/s.jsonl", *entries, CALL)

    assert claude.is_planning(tmp_path, "s", pytest.fail) is expected
    assert not claude.is_planning(tmp_path, "other", pytest.fail)


def test_claude_codes_transcript_is_read_once_it_has_the_call(tmp_path):
    path = tmp_path / "projects/api/s.jsonl"
    append(path, prompt("plan"), CALL, OUTPUT)

    def sleep(seconds):
        append(path, notice("plan_mode_exit"), CALL)

    assert not claude.is_planning(tmp_path, "s", sleep)


@pytest.mark.parametrize(
    ("latest", "expected"),
    [
        (settings("plan", "read", "write"), True),
        (settings("default", "read"), True),
        (settings("default", "read", "write"), False),
        (settings("default"), False),
    ],
)
def test_codexs_latest_settings_count(tmp_path, latest, expected):
    earlier = {"type": "turn_context", "payload": settings("default" if expected else "plan")}
    switch = {"type": "event_msg", "payload": {"type": "thread_settings_applied", "thread_settings": latest}}
    for thread, entry in (("turn", {"type": "turn_context", "payload": latest}), ("switch", switch)):
        append(tmp_path / f"sessions/2027/01/04/rollout-1-{thread}.jsonl", earlier, entry)

        assert codex.is_read_only(tmp_path, thread) is expected
    assert not codex.is_read_only(tmp_path, "other")
