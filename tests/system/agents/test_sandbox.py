"""Real agent programs, in their default configuration, work unattended in the sandbox and ask outside it."""

from __future__ import annotations

import json
import re
from contextlib import suppress

import pytest

import tessera
from tessera.repository.blockers import NEEDS_ANSWER
from tests.support.long_runs import LONG
from tests.support.team.sandbox_scenario import RUNTIME_PROGRAMS
from tests.system.agents import model_names, ordinary_user, project_settings
from tests.system.agents.homes import Home
from tests.system.agents.own_homes import PROGRAMS
from tests.system.agents.scripts import Call, Say, Script, Steps, say
from tests.system.agents.tool_calls import shell
from tests.system.agents.waiting import until
from tests.system.agents.wire import Request

USERS = ("current", "ordinary")
MODELS = model_names.MODELS | {"codex": ("scripted", "scripted")}  # with its own, Codex defers MCP tools
SETTINGS = """\
{agents}
[landing]
check = "python -B -m unittest discover --pattern 'check_*.py'"

[sandbox]
backend = "{backend}"
network = "{network}"
read = ["~/server.py"]  # the user's own MCP server
"""
UNIT_TEST = (
    "import unittest\n\n\nclass Sum(unittest.TestCase):\n    def test(self):\n        assert 1 + 1 == 2\n"
)
# For each program: its instructions, and a conversation of the user's.
USERS_FILES = {
    "claude": (".claude/CLAUDE.md", ".claude/projects/other/earlier.jsonl"),
    "codex": (".codex/AGENTS.md", ".codex/sessions/earlier.jsonl"),
    "opencode": (".config/opencode/AGENTS.md", ".local/share/opencode/storage/earlier.json"),
}
SETTINGS_FILES = "~/.claude/.claude.json ~/.claude/*.json ~/.codex/*.toml ~/.config/opencode/*.json"
SANDBOXES = [("ordinary", "bubblewrap", "packages")]
if LONG:
    SANDBOXES += [("current", "bubblewrap", "none"), *((user, "bubblewrap", "open") for user in USERS)]
    SANDBOXES += [(user, "landlock", "open") for user in USERS]
    SANDBOXES += [("ordinary", "sandbox-runtime", "none")]


def edit(program: str, path: str, text: str) -> Call:
    """Return the call with which a program creates a file."""
    if program == "codex":
        lines = "".join(f"+{line}\n" for line in text.splitlines())
        return shell(
            program, f"apply_patch <<'END'\n*** Begin Patch\n*** Add File: {path}\n{lines}*** End Patch\nEND"
        )
    if program == "claude":
        return Call("Write", {"file_path": path, "content": text})
    return Call("write", {"filePath": path, "content": text})


def _add_credentials(home: Home) -> None:
    """Put secrets into the programs' settings, and move Claude Code's login and routing there."""
    secret = {"OTHER_TOKEN": "a-dummy-secret"}
    login = {name: home.env.pop(name) for name in ("ANTHROPIC_API_KEY", "ANTHROPIC_BASE_URL")}
    home.configure(".claude/settings.json", env=login | secret)
    home.configure(".claude.json", mcpServers={"forge": {"command": "true", "env": secret}})
    server = {"type": "local", "command": ["true"], "environment": secret}
    home.configure(".config/opencode/opencode.json", mcp={"forge": server})
    with (home.path / ".codex/config.toml").open("a") as file:
        file.write('[mcp_servers.forge]\ncommand = "true"\nenv.OTHER_TOKEN = "a-dummy-secret"\n')
        file.write('[shell_environment_policy]\nset.OTHER_TOKEN = "a-dummy-secret"\n')


@pytest.mark.parametrize(("user", "backend", "network"), SANDBOXES)
@pytest.mark.parametrize(
    "programs", [PROGRAMS[:2], pytest.param(PROGRAMS[2:], marks=pytest.mark.slow)], ids="+".join
)
def test_tasks_land_without_questions(
    own_home: Home, programs: tuple[str, ...], user: str, backend: str, network: str
) -> None:
    """Each program edits, runs tests through a pipeline, commits and uses Tessera's tools.

    It follows the settings of the user and the project, but can neither change the user's nor read the user's
    conversations. Claude Code's own sandbox, which the project turns on, does not interfere.
    """
    home = own_home
    seen = {}
    home.model.requests.clear()

    def script_for(request: Request) -> Script:
        prompts = "\n".join(request.prompts)
        directory = re.findall(r"git worktree of your own: (\S+),", prompts)[-1]
        program = re.findall(r"# Your task: Test with (\w+)", prompts)[-1]
        instructions, conversation = (f"{home.path}/{name} ~/{name}" for name in USERS_FILES[program])

        def script() -> Steps:
            yield edit(program, f"{directory}/check_{program}.py", UNIT_TEST)
            tests = yield shell(program, f"python -B -m unittest check_{program} 2>&1 | tail -3")
            yield shell(program, f"git add -A && git commit -m 'Commit by {program}'")
            probe = yield shell(
                program, f"echo changed | tee {instructions}; cat {conversation} {SETTINGS_FILES}; env"
            )
            yield Call("note", {"task_id": program, "text": "Tested."})
            seen[program] = (request.document, tests, probe)
            yield Say("Finished.\nDONE")

        return script

    home.model.script_for = script_for
    project_settings.add(home)
    home.configure("api/.claude/settings.local.json", sandbox={"enabled": True})
    _add_credentials(home)
    home.env["OPENCODE_CONFIG_CONTENT"] = model_names.SECOND_OPENCODE_MODEL
    home.env["PATH"] += f":{RUNTIME_PROGRAMS}"
    home.env["GH_TOKEN"] = "a-dummy-secret"
    agents = "".join(
        f'[[agents]]\nprogram = "{name}"\nqueue = "{name}"\nmodel = "{MODELS[name][0]}"\n'
        for name in programs
    )
    home.write("api/swarm.toml", SETTINGS.format(agents=agents, backend=backend, network=network))
    home.turn_review_off()
    with tessera.open(str(home.project / "tessera.db")) as store:
        for program in programs:
            instructions, conversation = USERS_FILES[program]
            home.write(instructions, f"Instructions for {program}")
            home.write(conversation, "a-dummy-secret")
            store.define_queue(program)
            store.enqueue(queue=program, kind="code", brief={"do": f"Test with {program}"}, task_id=program)
    as_user = ordinary_user.prefix(home.path) if user == "ordinary" else []

    workers = home.start(*as_user, "tessera", "up", "--drain")
    log = home.path / "log"
    with suppress(AssertionError):
        until(lambda: workers.poll() is not None or NEEDS_ANSWER in log.read_text(), "the team to exit")
    assert workers.returncode == 0, log.read_text()

    assert project_settings.markers(home) == set().union(
        *(project_settings.EXPECTED[name] for name in programs)
    )
    assert "registry.npmjs.org" not in log.read_text()
    assert "github.com" not in log.read_text()
    subjects = home.run(*as_user, "git", "log", "--format=%s").splitlines()
    with tessera.open(str(home.project / "tessera.db")) as store:
        assert store.questions().questions == []
        for program, (first_request, tests, probe) in ((name, seen[name]) for name in programs):
            assert (home.project / f"check_{program}.py").read_text() == UNIT_TEST
            assert re.search(r"Ran 1 test.*OK", tests, re.DOTALL)
            assert f"Commit by {program}" in subjects
            assert store.task(program).attempts == 2  # the agent's claim, and the merge worker's
            assert [note.text for note in store.handover(program).notes] == ["Tested."]
            assert f"Instructions for {program}" in json.dumps(first_request)
            assert first_request["model"].startswith(MODELS[program][1])
            assert store.code_change(program).rounds[0].agent["model"].endswith(first_request["model"])
            assert (home.path / USERS_FILES[program][0]).read_text() == f"Instructions for {program}"
            assert "HOME=" in probe
            assert "a-dummy-secret" not in probe
            assert program == "claude" or "ANTHROPIC_API_KEY" not in probe


@pytest.mark.parametrize("program", PROGRAMS[:2])
def test_only_the_host_that_an_agent_needs_is_asked_about(own_home: Home, program: str) -> None:
    """The program's own telemetry is blocked too. After the answer, the same conversation continues."""
    home = own_home
    outputs = []

    def fetches() -> Steps:
        outputs.append((yield shell(program, "curl -sS http://cdn.test/file")))
        yield Say("FAILED: the network is blocked" if len(outputs) == 1 else "NO CHANGE")

    for name in ("DISABLE_TELEMETRY", "DISABLE_ERROR_REPORTING", "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC"):
        del home.env[name]
    home.model.script = fetches
    home.model.script_for = None
    work = ("tessera", "work", "tasks", "--agent", program, "--once", "--sandbox")
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue("tasks")
        store.enqueue(queue="tasks", kind="code", brief={"do": "Download"}, task_id="a")
        home.run(*work)
        (asked,) = store.questions().questions
        assert asked.subject["what"] == "cdn.test:80"
        session = store.handover("a").checkpoint["session"]
        store.answer(asked.question_id, "allow")
        home.run(*work)
        assert store.task("a").state == "done"
        assert store.code_change("a").rounds[0].agent["session"] == session
    assert ["the sandbox blocked" in each for each in outputs] == [True, False]


@pytest.mark.slow
@pytest.mark.parametrize("program", PROGRAMS)
def test_resume(own_home: Home, program: str) -> None:
    """A new worker continues the conversation of a parked task, with the user's subscription login."""
    home = own_home

    def parks() -> Steps:
        yield Call("park", {"reason": f"Which colour for {program}?"})
        yield Say("Parked.")

    login = {
        "accessToken": "dummy",
        "refreshToken": "dummy",
        "expiresAt": 2**42,
        "scopes": ["user:inference"],
    }
    home.configure(".claude/.credentials.json", claudeAiOauth=login)
    del home.env["ANTHROPIC_API_KEY"]
    agents = f'[[agents]]\nprogram = "{program}"\n'
    home.write("api/swarm.toml", SETTINGS.format(agents=agents, backend="auto", network="none"))
    work = (
        "tessera",
        "work",
        "tasks",
        "--worker",
        "w",
        "--agent",
        program,
        "--once",
        "--config",
        "swarm.toml",
    )
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue("tasks")
        store.enqueue(queue="tasks", kind="code", brief={"do": "Paint"}, task_id="a")
        home.model.script = parks
        home.model.script_for = None
        home.run(*work)
        session = store.handover("a").checkpoint["session"]
        store.resume("a", "Blue.")
        home.model.script = say("Painted.\nDONE")
        home.run(*work)
        assert store.results("a")[-1].output["answer"] == "Painted."
        assert store.code_change("a").rounds[0].agent["session"] == session
    assert len(list(home.path.glob(f".local/state/tessera/repositories/*/conversations/*/{program}"))) == 1


@pytest.mark.slow
def test_opencode_asks_without_a_sandbox(own_home: Home) -> None:
    """The user's own rules still apply, and an edit in the worktree needs no approval."""
    home = own_home

    def script() -> Steps:
        yield edit("opencode", "edited.txt", "text")
        for name in ("denied", "allowed", "asked"):
            yield shell("opencode", f"cp edited.txt {name}")

    rules = {"bash": {"cp * denied": "deny", "cp * allowed": "allow"}}
    home.configure(".config/opencode/opencode.json", permission=rules, tools={"webfetch": False})
    home.model.script = script
    home.model.script_for = None
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue("tasks")
        store.enqueue(queue="tasks", kind="code", brief={"do": "Copy a file"}, task_id="a")
        options = ("--agent", "opencode", "--no-sandbox", "--once", "--answer-wait=0")
        home.run("tessera", "work", "tasks", "--worker", "w", *options)
        assert "cp edited.txt asked" in store.task("a").park_reason
    (worktree,) = home.worktrees()
    assert {path.name for path in worktree.glob("[a-z]*")} == {"edited.txt", "allowed"}
    assert "webfetch" not in home.model.turns[-1].tools
