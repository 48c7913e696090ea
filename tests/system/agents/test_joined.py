"""The real Claude Code and Codex join a queue after `tessera mcp install --queue`, without any daemon."""

import json
import re
from contextlib import ExitStack, closing

import pytest

import tessera
from tests.server.running import serving
from tests.system.agents.homes import Home, kill
from tests.system.agents.scripts import Call, Say, document
from tests.system.agents.terminals import Terminal
from tests.system.agents.waiting import until

COMMANDS = {"claude": "claude --allowedTools mcp__tessera", "codex": "codex"}


def turn(wake, mail):
    """Do what a wake asks for. A brief can name a peer to write to, or ask to stop without a result."""
    if "read_mail" in wake:
        mail.append((yield Call("read_mail")))
        return
    while lease := document((yield Call("claim")))["lease"]:
        if lease["brief"].get("forget") and lease["attempts"] == 1:
            return
        if peer := lease["brief"].get("mail"):
            name = re.search(rf"\S*{peer}\S*", (yield Call("peers")))[0]
            yield Call("put_record", {"key": "plan", "value": "shared"})
            yield Call("send_mail", {"to": name, "text": "See the plan."})
        yield Call("submit", {name: lease[name] for name in ("task_id", "fencing_token")})
    yield Say("Done.")


@pytest.fixture
def mail(model):
    """The messages that agents have read."""
    read = []

    def script_for(request):
        wake = [prompt for prompt in request.prompts if "[Tessera wake" in prompt][-1]
        return lambda: turn(wake, read)

    model.script_for = script_for
    return read


@pytest.fixture
def stack(tmp_path):
    """What to close after the test, and before its temporary directory is removed."""
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def home(model, mail, stack):
    home = stack.enter_context(closing(Home(model)))
    (home.path / ".config/gita/repos.csv").unlink()
    return home


@pytest.fixture
def start(home, stack):
    def start(program, command=None, before="true"):
        terminal = stack.enter_context(closing(Terminal(home)))
        terminal.enter(f"{before}; {command or COMMANDS[program]}")
        terminal.until_ready(program)
        return terminal

    return start


def status(home, directory="."):
    return json.loads(home.run("sh", "-c", f"cd {directory} && tessera status --json"))


def finisher(store, brief=None, queue="jobs"):
    """Enqueue a task, and return the name of the agent that finishes it, without its host."""
    return worker_of(store, store.enqueue(queue=queue, kind="k", brief=brief or {}))


def worker_of(store, task_id):
    until(lambda: store.task(task_id).state == "done", "the task to be done", 300)
    assert store.task(task_id).failures == 0
    return next(each.worker for each in store.overview().tasks if each.task_id == task_id).partition(".")[2]


def test_two_repositories_a_worktree_mail_clear_and_a_reboot(home, start, stack, mail):
    home.run(
        "git", "-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "--allow-empty", "-m", "a"
    )
    home.run("git", "worktree", "add", "../wt")
    home.run("git", "init", "../web")
    with (home.path / ".codex/config.toml").open("a") as config:
        config.write(f'[projects."{home.path}/web"]\ntrust_level = "trusted"\n')
    home.run("tessera", "mcp", "install", "claude", "--queue", "reviews", "--yes")
    for directory in ("api", "web"):
        home.run("sh", "-c", f"cd ../{directory} && tessera mcp install codex --queue jobs --yes")
    api, web = (
        stack.enter_context(tessera.open(home.path / name / ".git/tessera/tessera.db"))
        for name in ("api", "web")
    )
    start("claude", before="cd ../wt")
    codex = start("codex", before="cd ../wt")
    start("codex", before="cd ../web")
    until(lambda: len(status(home)["agents"]) == 2, "both agents of api to join")

    assert finisher(web) == "web-codex-1"
    assert finisher(api, {"mail": "api-claude"}) == "api-codex-1"
    until(lambda: mail, "Claude Code to read its mail")
    assert "api-codex-1" in mail[0]
    assert "shared" in home.run("tessera", "records", "get", "jobs", "plan")

    forgotten = api.enqueue(queue="jobs", kind="k", brief={"forget": True})
    until(lambda: api.task(forgotten).state == "leased", "the claim")
    until(lambda: all(each["state"] == "idle" for each in status(home)["agents"]), "the turn to end")
    codex.enter("/clear")
    until(lambda: api.notes(forgotten).notes, "the task to be returned")
    api.cancel(forgotten, "not needed")
    assert finisher(api) == "api-codex-1"

    while processes := home.processes():
        for process in processes:
            kill(process)
    waiting = api.enqueue(queue="reviews", kind="k", brief={})
    assert [each["command"] for each in status(home)["attention"]] == [COMMANDS["claude"]]
    start("claude")
    assert worker_of(api, waiting) == "api-claude-1"

    home.run("tessera", "wake", "detach", status(home)["agents"][0]["name"])
    until(lambda: status(home)["agents"][0]["state"] == "detached", "the agent to be detached")
    assert status(home)["attention"] == []


def test_a_wake_that_claude_code_holds_is_explained(home, start):
    home.env["IS_SANDBOX"] = "1"  # allows the flag for root
    home.configure(".claude/settings.json", skipDangerousModePermissionPrompt=True)
    home.run("tessera", "mcp", "install", "claude", "--queue", "jobs", "--yes")
    start("claude", "claude --dangerously-skip-permissions")
    home.run("tessera", "enqueue", "jobs", "k", "{}")
    until(lambda: "crossSessionInbound" in home.run("tessera", "status"), "the explanation")

    assert status(home)["agents"][0]["state"] == "blocked"
    assert "LOOK sessions: claude" in next(
        line for line in home.run("tessera", "wake", "doctor", code=1).splitlines() if "crossSession" in line
    )
    assert "crossSessionInbound" not in (home.path / ".claude/settings.json").read_text()


def test_each_codex_terminal_uses_its_own_key(home, start, stack, tmp_path):
    service = stack.enter_context(serving(tmp_path))
    store = stack.enter_context(tessera.open(service.store))
    for queue in ("jobs", "other"):
        store.define_queue(queue)
    keys = [home.write(queue, service.key(queues=[queue])) for queue in ("jobs", "other")]
    home.env["TESSERA_KEY"] = keys[0].read_text()
    url = f"http://127.0.0.1:{service.port}"
    home.run("tessera", "mcp", "install", "codex", "--queue", "jobs", "--store", url, "--yes")
    first = start("codex")
    assert finisher(store) == "api-codex-1"
    start("codex", before=f"export TESSERA_KEY=$(cat {keys[1]})")
    first.leave()
    task_id = store.enqueue(queue="jobs", kind="k", brief={})

    until(lambda: "does not grant access" in str(status(home)["attention"]), "the refusal")
    assert store.task(task_id).attempts == 0


@pytest.mark.parametrize("command", ["claude --allowedTools mcp__tessera -p", "codex exec"])
def test_a_single_run_with_the_plain_tools_outlasts_the_hard_cap(home, model, stack, command):
    store = stack.enter_context(tessera.open(home.project / "tessera.db"))
    store.define_queue("jobs", heartbeat_seconds=2, lease_seconds=6, max_attempts=20)
    task_id = store.enqueue(queue="jobs", kind="k", brief={})

    def was_renewed():
        task = store.task(task_id)
        return task.fencing_token > task.attempts

    def script():
        lease = document((yield Call("claim", {"queue": "jobs", "worker": "w"})))["lease"]
        until(was_renewed, "a renewal")
        yield Call("submit", {name: lease[name] for name in ("task_id", "fencing_token")})

    model.script = script
    model.script_for = None
    home.run("tessera", "mcp", "install", command.split()[0], "--yes")
    home.run(*command.split(), "Work on the queue.", seconds=400)

    assert (store.task(task_id).state, was_renewed()) == ("done", True)
