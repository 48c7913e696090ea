"""The permission rules and files with which a team starts opencode."""

import json

import pytest

from tessera.agent_programs.opencode import INLINE_SETTINGS, OPENCODE
from tessera.errors import InvalidRequest
from tessera.repository import config
from tessera.repository.processes.program_settings import asking_opencode
from tessera.team.agents.launching.users_files import UsersFiles
from tessera.team.agents.live import session
from tests.support import opencode_version

OWN = ".config/opencode/opencode.json"


def rules(home, files):
    for name, settings in files.items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(json.dumps(settings))
    added = asking_opencode({"HOME": str(home)}, home / "project", "tessera_task", None)
    return json.loads(added[INLINE_SETTINGS])["permission"]


def test_both_versions_ask_before_a_command(tmp_path):
    found = rules(tmp_path, {})

    assert (found["bash *"], found["shell *"]) == ("ask", {"*": "ask"})
    assert (found["opencode_worktree_create *"], found["opencode_session_move *"]) == ("deny", "deny")


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({OWN: {"tools": {"bash": True}, "permission": {"edit": "allow"}}}, [("*", "ask")]),
        ({OWN: {"tools": {"bash": False}}}, [("*", "deny")]),
        ({OWN: {"permission": "deny"}}, [("*", "deny")]),
        ({OWN: {"permission": {"bash": {"rm *": "deny"}}}}, [("*", "ask"), ("rm *", "deny")]),
        (
            {OWN: {"permissions": [{"action": "shell", "resource": "make *", "effect": "allow"}]}},
            [("*", "ask"), ("make *", "allow")],
        ),
        (
            {
                OWN: {"permission": {"shell": {"make *": "allow"}}},
                "project/.opencode/opencode.json": {"permission": {"*": "deny"}},
            },
            [("make *", "allow"), ("*", "deny")],
        ),
    ],
)
def test_the_users_rules_for_commands_come_last_in_version_2(tmp_path, files, expected):
    assert list(rules(tmp_path, files)["shell *"].items()) == expected


def test_the_users_denials_of_other_tools_do_not_become_questions(tmp_path):
    found = rules(tmp_path, {OWN: {"permission": {"edit": {"*.env": "deny"}, "webfetch": "deny"}}})

    assert list(found["edit *"].items()) == [("*", "ask"), ("*.env", "deny")]
    assert (found["webfetch *"], found["websearch *"]) == ({"*": "deny"}, {"*": "ask"})


def test_a_sandbox_cannot_read_the_password_of_the_shared_server(tmp_path):
    rules(tmp_path, {OWN: {}, ".config/opencode/service.json": {"password": "sesame"}})

    files = UsersFiles(OPENCODE, {"HOME": str(tmp_path)}, config.Sandbox(), tmp_path)

    assert (files.links, files.hidden, "sesame" in str(files.copies)) == ({}, [], False)


def test_version_2_is_not_run_to_refresh_a_login_of_version_1(tmp_path, monkeypatch):
    opencode_version.install(tmp_path, monkeypatch)

    assert not list(OPENCODE.refresh({"openai": {"type": "oauth", "refresh": "r", "expires": 1}}))


def test_version_2_is_refused_as_a_live_session(tmp_path, monkeypatch):
    opencode_version.install(tmp_path, monkeypatch)

    with pytest.raises(InvalidRequest, match="do not support opencode 2"):
        session.check("opencode")
