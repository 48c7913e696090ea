"""The `tessera lite` commands, from defining a workspace to winning a claim, in text and JSON."""

from __future__ import annotations

import pytest

DEFINE = [
    ("queues", "define", "drafts"),
    ("lite", "workspace", "define", "ws_a", "--name", "Acme"),
    ("lite", "queue", "assign", "drafts", "--workspace", "ws_a"),
    ("lite", "role", "define", "role_w", "--workspace", "ws_a", "--name", "Writer", "--lease-seconds", "60"),
    ("lite", "agent", "define", "agt_ann", "--workspace", "ws_a", "--role", "role_w", "--capability", "tea"),
]
TASK = (
    "lite", "task", "define", "drafts", "--workspace", "ws_a", "--role", "role_w", "--title", "T",
    "--brief", "B", "--input", '{"a": [1]}', "--capability", "tea", "--priority", "3", "--task-id", "task_1",
)  # fmt: skip
CLAIM = ("--agent", "agt_ann", "--idempotency-key")


@pytest.fixture
def defined(cli) -> list[str]:
    """Define a complete workspace and return the commands' output."""
    return [cli(*command).stdout for command in DEFINE]


def test_define_commands_print_their_definitions(cli, defined) -> None:
    """Each `define` command prints its definition, and `workspace show` prints all of them."""
    for words, stdout in zip(
        [
            ["drafts"],
            ["ws_a", "Acme"],
            ["drafts", "ws_a"],
            ["role_w", "Writer", "60"],
            ["agt_ann", "active", "role_w", "tea"],
        ],
        defined,
        strict=True,
    ):
        assert all(word in stdout for word in words)
    view = cli.json("lite", "workspace", "show", "ws_a")
    assert (view["queues"], view["roles"][0]["lease_seconds"]) == (["drafts"], 60)
    assert (view["agents"][0]["capabilities"], view["agents"][0]["active"]) == (["tea"], True)
    shown = cli("lite", "workspace", "show", "ws_a").stdout
    assert all(word in shown for word in ("Acme", "role_w", "drafts", "agt_ann"))
    assert "ws_a" in cli("lite", "workspace", "list").stdout
    remote_role = (
        "lite",
        "role",
        "define",
        "role_b",
        "--workspace",
        "ws_a",
        "--name",
        "B",
        "--topic",
        "0.0.77",
    )
    assert "TESSERA_LITE_LOG=hedera" in cli(*remote_role, code=1).stderr
    cli.env["TESSERA_LITE_LOG"] = "hedera"
    role = cli.json(*remote_role, "--account", "0.0.7", "--account", "0.0.2")
    assert (role["topic_id"], role["accounts"], role["lease_seconds"]) == (
        "0.0.77",
        ["0.0.2", "0.0.7"],
        None,
    )
    inactive = cli.json("lite", "agent", "define", "agt_ann", "--workspace", "ws_a", "--inactive")
    assert (inactive["active"], inactive["role_ids"], inactive["capabilities"]) == (
        False,
        ["role_w"],
        ["tea"],
    )


def test_empty_lists_print_a_message(cli) -> None:
    """Empty lists print a message."""
    assert "tessera lite workspace define" in cli("lite", "workspace", "list").stdout
    assert cli("lite", "claims").stdout.strip() == "No claims found."


def test_a_claim_is_won_and_listed(cli, defined) -> None:
    """claim-next prints the task, lease, proof and submit command, and `claims` lists the claim."""
    assert cli(*TASK).stdout.strip() == "task_1"
    assert "tessera lite claim-next drafts --agent" in cli("tasks", "show", "task_1").stdout
    response = cli.json(
        "lite", "claim-next", "drafts", *CLAIM, "once", "--role", "role_w", "--lease-seconds", "9"
    )
    assert (response["status"], response["task_id"], response["input"]) == ("claimed", "task_1", {"a": [1]})
    shown = cli(
        "lite", "claim-next", "drafts", *CLAIM, "once", "--role", "role_w", "--lease-seconds", "9"
    ).stdout
    assert all(
        word in shown
        for word in ("task_1: claimed", "token 1", "verified: local log", "tessera submit task_1 1")
    )
    (claim,) = cli.json("lite", "claims", "--state", "claimed", "--workspace", "ws_a")["claims"]
    assert (claim["claim_id"], claim["lease_seconds"]) == (response["claim_id"], 9)
    listed = cli("lite", "claims", "--topic", claim["topic_id"], "--limit", "1").stdout
    assert all(word in listed for word in (claim["claim_id"], "claimed", "verified", "local log"))
    assert "task_1 is not available" in cli("lite", "claim", "task_1", *CLAIM, "two").stdout


def test_empty_and_rejected_claims_are_reported(cli, defined) -> None:
    """An empty queue and a rejection both print a message, but only a rejection exits 1."""
    assert "No tasks for agt_ann in drafts. Try again in 30 s." in cli(
        "lite", "claim-next", "drafts", *CLAIM, "once"
    ).stdout.replace("\n", " ")
    stdout = cli("lite", "claim-next", "no", *CLAIM, "once", code=1).stdout
    assert "Rejected: queue_not_found. Retrying will not help." in stdout
    assert cli.json("lite", "claim-next", "no", *CLAIM, "once", code=1)["reason"] == "queue_not_found"
    cli(*TASK)
    cli("lite", "agent", "define", "agt_ann", "--workspace", "ws_a", "--inactive")
    assert "inactive_agent" in cli("lite", "claim", "task_1", *CLAIM, "two", code=1).stdout
    assert cli("lite", "recover").stdout.startswith("0 claimed, 0 missed, 0 void")


def test_workspace_key_sees_only_its_workspace(cli, defined, tmp_path) -> None:
    """`keys issue --workspace` issues an agent key that can access only that workspace."""
    issued = cli.json("keys", "issue", "--scope", "agent:runtime", "--workspace", "ws_a")
    (tmp_path / "key").write_text(issued["key"])
    cli(*TASK)
    queues = cli.json("queues", "list", "--key-file", str(tmp_path / "key"))["queues"]
    assert [queue["name"] for queue in queues] == ["drafts"]
    won = cli.json("lite", "claim-next", "drafts", *CLAIM, "k", "--key-file", str(tmp_path / "key"))
    assert won["status"] == "claimed"
    assert "ws_a" in cli("keys", "list").stdout
    lacking = cli("keys", "issue", "--scope", "agent:runtime", code=1)
    assert lacking.stderr.startswith("error: invalid_request: workspace_id")
