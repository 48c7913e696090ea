"""Agents are told where work is, if that is not their own checkout. All durations are simulated."""

import json
import re
import subprocess

import pytest

from tessera.core.locations.repository_store import repository_of
from tessera.team.setup import set_up_record
from tessera.team.setup.set_up_record import Installed, SetUp
from tests.team.joined.joined_agents import coarse, delegate, ignores, machine, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly


def git(directory, *arguments):
    command = ["git", "-c", "user.name=U", "-c", "user.email=u@example.org", *arguments]
    return subprocess.run(command, cwd=directory, check=True, capture_output=True, text=True).stdout.strip()


@pytest.fixture
def main(tmp_path):
    path = tmp_path.resolve() / "api"
    path.mkdir()
    git(path, "init", "-b", "main")
    (path / "tax.py").write_text("RATE = 19\n")
    git(path, "add", ".")
    git(path, "commit", "-m", "Start")
    return path


@pytest.fixture
def worktree(main):
    git(main, "worktree", "add", "-b", "feature", "../feature")
    return main.with_name("feature")


def start(machine, directory, program="agent"):
    agent = machine.start(ignores, directory=directory, program=program)
    agent.status = "busy"
    return agent


def claim(agent):
    """Claim a task, and return its notes."""
    lease = agent.call("claim")["lease"]
    agent.lease = {name: lease[name] for name in ("task_id", "fencing_token")}
    return "\n".join(lease.get("notes", []))


def checkouts_in(text):
    found = re.search(r"<untrusted-checkouts>\n(.*)\n</untrusted-checkouts>", text, re.DOTALL)
    return [json.loads(line) for line in found[1].splitlines()] if found else []


def test_a_task_names_its_senders_checkout(machine, main, worktree):
    lead = start(machine, worktree)
    (worktree / "tax.py").write_text("RATE = 91\n")
    (worktree / "new file.py").touch()
    index = (main / ".git/worktrees/feature/index").read_bytes()
    delegate(lead, "Review my uncommitted changes")

    assert checkouts_in(claim(start(machine, main))) == [
        {
            "what": "sent this task",
            "agent": lead.holder.name,
            "directory": str(worktree),
            "branch": "feature",
            "commit": git(worktree, "rev-parse", "--short=12", "HEAD"),
            "uncommitted": ["tax.py", "new file.py"],
        }
    ]
    assert (main / ".git/worktrees/feature/index").read_bytes() == index


def test_nothing_is_added_within_one_checkout(machine, main):
    (main / "src").mkdir()
    lead = start(machine, main)
    agent = start(machine, main / "src")
    delegate(lead)

    assert claim(agent) == ""
    agent.call("submit", **agent.lease, output="Done.")
    assert "checkout" not in lead.call("status")


def test_a_result_names_its_checkout_to_the_sender_and_the_next_step(machine, main, worktree):
    lead = start(machine, main)
    author = start(machine, worktree)
    first = delegate(lead, "Add a cart")
    delegate(lead, "Review it", after=[first])
    claim(author)
    git(worktree, "commit", "--allow-empty", "-m", "Half")
    for number in range(25):
        (worktree / f"{number:02}.py").touch()
    author.call("submit", **author.lease, output="Added it.")
    commit = git(worktree, "rev-parse", "--short=12", "HEAD")
    git(worktree, "commit", "--allow-empty", "-m", "Later")

    for text in (lead.call("status"), claim(start(machine, main))):
        (checkout,) = checkouts_in(text)
        assert (checkout["agent"], checkout["branch"]) == (author.holder.name, "feature")
        assert (checkout["commit"], checkout["uncommitted"][9:]) == (commit, ["09.py", "and 15 more"])


@pytest.mark.parametrize("reader", ["successor", "canceller"])
def test_the_edits_of_a_killed_agent_are_named(coarse, cluster, store, machine, main, worktree, reader):
    lead = start(machine, main)
    agent = start(machine, worktree, "codex")
    task_id = delegate(lead)
    claim(agent)
    (worktree / "tax.py").write_text("RATE = \n")
    agent.kill()
    cluster.sleep(600)
    store.reap()
    cluster.sleep(600)

    text = claim(start(machine, main)) if reader == "successor" else lead.call("cancel", task_id=task_id)

    (checkout,) = checkouts_in(text)
    assert (checkout["agent"], checkout["directory"]) == ("pc.api-codex-1", str(worktree))
    assert (checkout["what"], checkout["uncommitted"]) == ("tried this task", ["tax.py"])


def test_an_earlier_attempts_checkout_is_not_given_as_the_authors(cluster, store, machine, main, worktree):
    lead = start(machine, main)
    agent = start(machine, worktree)
    delegate(lead)
    claim(agent)
    agent.call("submit", **agent.lease, ok=False, error="No.")
    cluster.sleep(120)
    lease = store.claim("q", "script")
    store.submit(lease.task_id, lease.fencing_token, "Done.", "key")

    assert "checkout" not in lead.call("status")


def test_a_sender_on_another_machine_is_named(store, machine, main):
    store.announce_agent(
        name="far.api-claude-1",
        queues=["q"],
        program="claude",
        state="idle",
        machine="far",
        directory=str(main),
    )
    store.enqueue(queue="q", kind="k", brief={}, sender="far.api-claude-1")

    (checkout,) = checkouts_in(claim(start(machine, main)))

    assert (checkout["machine"], checkout.get("branch")) == ("another", None)


def test_two_agents_in_one_checkout_are_told_once_and_so_is_the_lead(cluster, machine, main, worktree):
    lead, first, second = (start(machine, main) for _ in range(3))
    apart = start(machine, worktree)
    cluster.sleep(3)
    responses = [lead.call("delegate", text=f"Edit {name}") for name in "abc"]
    assert ['set worktree to "change"' in each for each in responses] == [False, True, False]

    assert "in your checkout" not in claim(first) + claim(apart)
    assert f"{first.holder.name} is working on another task in your checkout" in claim(second)
    assert f"{second.holder.name} is working" in str(first.call("heartbeat", **first.lease))
    assert "in your checkout" not in str(first.call("heartbeat", **first.lease))


def test_a_lead_gets_the_command_for_a_new_worktree(machine, main, worktree):
    (main / ".codex").mkdir()
    (main / ".codex/config.toml").touch()
    set_up_record.write(repository_of(main), SetUp([Installed("codex", "tessera", ["q"], [])]))
    lead = start(machine, main)

    response = lead.call("delegate", text="Review", to="codex")

    assert f"In {worktree}, codex can join only after" in response
    assert "`tessera mcp install codex --queue q`" in response
    assert f"In {worktree}, codex can join only after" in lead.call("status")
    assert "can join only" not in lead.call("delegate", text="Review", to="claude")
