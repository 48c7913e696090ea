"""The permission rules with which an unsandboxed swarm starts opencode."""

import json

import pytest

from tessera.agent_programs.opencode import INLINE_SETTINGS
from tessera.swarm.processes.program_settings import asking_opencode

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
