"""What an agent program gets in a sandbox. tests/system/agents/test_sandbox.py runs the real programs."""

import json
import os
import time

import pytest

from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.launching.program_access import (
    RETENTION_SECONDS,
    private_directory,
    program_access,
    refresh_login,
    remove_expired,
)
from tessera.worker import Unfit
from tests.support.team.in_process import draining, worker_for
from tests.system.agents.waiting import until

pytestmark = pytest.mark.external


KEYS = (
    *("ANTHROPIC_API_KEY", "OPENAI_API_KEY", "GEMINI_API_KEY", "GOOGLE_API_KEY", "OWN_KEY", "OTHER_KEY"),
    *("AWS_BEARER_TOKEN_BEDROCK", "AWS_SECRET_ACCESS_KEY", "GITHUB_TOKEN", "CLAUDE_CODE_MESSAGING_TOKEN"),
)
CODEX_SETTINGS = """
model_provider = "own"
model_providers.own = { base_url = "https://own.invalid:8443/v1", env_key = "OWN_KEY" }
model_providers.other = { base_url = "https://other.invalid", env_key = "OTHER_KEY" }
"""
OPENCODE_SETTINGS = """{ // with a comment
  "model": "other/large",
  "provider": {
    "own": {"options": {"baseURL": "https://own.invalid/v1", "apiKey": "{env:OWN_KEY}"}},
    "other": {"options": {"baseURL": "https://other.invalid", "apiKey": "{env:OTHER_KEY}"},},
  },
}"""
QWEN_MODELS = [
    {"id": "own/small", "baseUrl": "https://own.invalid/v1", "envKey": "OWN_KEY"},
    {"id": "large", "baseUrl": "https://other.invalid", "envKey": "OTHER_KEY"},
]
BEDROCK = {"CLAUDE_CODE_USE_BEDROCK": "1", "AWS_REGION": "nowhere"}
# The program, a file in the home with its text, and the keys and the first host that the program gets.
PROVIDERS = [
    ("claude", "", "", {"ANTHROPIC_API_KEY"}, "api.anthropic.com:443"),
    (
        "claude",
        ".claude/settings.json",
        json.dumps({"env": BEDROCK}),
        {"AWS_BEARER_TOKEN_BEDROCK"},
        "bedrock.nowhere.amazonaws.com:443",
    ),
    ("codex", "", "", {"OPENAI_API_KEY"}, "api.openai.com:443"),
    ("codex", ".codex/config.toml", CODEX_SETTINGS, {"OWN_KEY"}, "own.invalid:8443"),
    ("opencode", ".config/opencode/opencode.jsonc", OPENCODE_SETTINGS, {"OWN_KEY"}, "own.invalid:443"),
    (
        "gemini",
        ".gemini/.env",
        "GOOGLE_GEMINI_BASE_URL='http://own.invalid'",
        {"GEMINI_API_KEY"},
        "own.invalid:80",
    ),
    (
        "qwen",
        ".qwen/settings.json",
        json.dumps({"modelProviders": {"openai": QWEN_MODELS}}),
        {"OWN_KEY"},
        "own.invalid:443",
    ),
    ("unknown", "", "", set(), None),
]


@pytest.fixture
def home(tmp_path, monkeypatch):
    path = tmp_path / "someone"
    path.mkdir()
    monkeypatch.setenv("HOME", str(path))
    for name in os.environ:
        if name.startswith(("ANTHROPIC_", "CLAUDE_", "CODEX_", "OPENAI_", "XDG_CONFIG", "XDG_DATA")):
            monkeypatch.delenv(name)
    return path


@pytest.fixture
def workspaces(project, home):
    sandbox = Sandbox.open(config.Sandbox(), print)
    return Workspaces(Repository(project.path, real_runtime()), config.Workspace(), print, sandbox)


def begin(workspaces, task_id):
    repository = workspaces.repository
    return repository.worktrees.begin(task_id, 1, repository.local_target())[0]


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def run(workspaces, worktree, granted, command):
    return workspaces.launcher(worktree, granted.access).run(command, env=granted.env, timeout=500).output


def test_a_program_gets_only_the_key_and_host_of_its_provider(workspaces, home, monkeypatch):
    worktree = begin(workspaces, "a")
    for key in KEYS:
        monkeypatch.setenv(key, "dummy")
    for program, file, text, keys, host in PROVIDERS:
        if file:
            write(home / file, text)
        with program_access(workspaces, worktree, program, model="own/small") as granted:
            assert set(KEYS) & set(workspaces.launcher(worktree, granted.access).environment()) == keys
            assert next(iter(granted.access.hosts), None) == host
            assert "other.invalid:443" not in granted.access.hosts


def test_state_is_private_and_outlives_the_worktree(workspaces, home):
    settings = write(home / ".claude/settings.json", '{"model": "mine", "sandbox": {"enabled": true}}')
    write(home / ".claude.json", '{"theme": "dark", "projects": {"/other": {"history": ["a secret"]}}}')
    write(home / "dotfiles/skill/SKILL.md", "a skill")
    (home / ".claude/skills").mkdir()
    (home / ".claude/skills/own").symlink_to(home / "dotfiles/skill")
    first = begin(workspaces, "a")
    second = begin(workspaces, "b")
    before = settings.read_text()
    with program_access(workspaces, first, "claude") as granted:
        private = granted.config_directory
        assert json.loads((private / "settings.json").read_text())["sandbox"] == {"enabled": False}
        command = (
            f"cd ~/.claude; echo said > talk; ln -sf {settings} settings.json; cat skills/own/* .claude.json"
        )
        output = run(workspaces, first, granted, command)
        assert output.startswith('a skill{"theme": "dark"')
        assert "a secret" not in output
    with program_access(workspaces, second, "claude") as granted:
        assert "said" not in run(workspaces, second, granted, f"cat ~/.claude/talk {private}/talk")
    workspaces.remove(first, "Work")

    with program_access(workspaces, second, "claude", conversation=first.name) as granted:
        command = f"cat ~/.claude/talk; cd {private.parent}; mv .claude moved; ln -s {home}/.claude .claude"
        assert run(workspaces, second, granted, command) == "said"
    with program_access(workspaces, second, "claude", conversation=first.name):
        assert not private.is_symlink()
    assert settings.read_text() == before
    assert {path.name for path in (home / ".claude").iterdir()} == {"settings.json", "skills"}

    later_us = int((time.time() + RETENTION_SECONDS + 60) * SECOND_US)
    remove_expired(workspaces.repository, later_us)
    assert not private.exists()
    assert private_directory(workspaces.repository, second.name, "claude").exists()


def test_agents_get_access_tokens_only_and_cannot_change_the_login(workspaces, home):
    def login(access, refresh):
        return {"tokens": {"access_token": access, "refresh_token": refresh}}

    users = write(home / ".codex/auth.json", json.dumps(login("first", "single-use")))
    with program_access(workspaces, begin(workspaces, "a"), "codex") as granted:
        copy = granted.config_directory / "auth.json"
        assert json.loads(copy.read_text()) == login("first", "")
        users.write_text(json.dumps(login("second", "next")))
        until(lambda: json.loads(copy.read_text()) == login("second", ""), "the user's token")
        copy.write_text(json.dumps(login("another", "account")))
    assert json.loads(users.read_text()) == login("second", "next")
    assert not copy.exists()


def test_a_failed_refresh_is_reported_and_backs_off(workspaces, home, monkeypatch, caplog):
    write(home / ".claude/.credentials.json", '{"claudeAiOauth": {"refreshToken": "old", "expiresAt": 1}}')
    write(home / "bin/claude", "#!/bin/sh\nexit 1").chmod(0o755)
    monkeypatch.setenv("PATH", f"{home}/bin:{os.environ['PATH']}")
    for _ in range(3):
        refresh_login(workspaces, "claude")
    assert caplog.text.count("start it by hand to log in") == 1


def test_a_plain_command_that_runs_a_known_program_gets_its_key_and_login(project, home, monkeypatch):
    write(home / ".codex/auth.json", '{"tokens": {"access_token": "the-login"}}')
    script = "#!/bin/sh\necho $OPENAI_API_KEY $(cat $CODEX_HOME/auth.json) | tee seen"
    write(home / "bin/codex", script).chmod(0o755)
    monkeypatch.setenv("PATH", f"{home}/bin:{os.environ['PATH']}")
    monkeypatch.setenv("OPENAI_API_KEY", "the-key")
    project.task("a", "Reply.")
    with draining(project, config.Agents(command="codex exec"), sandbox=config.Sandbox()):
        pass
    (output,) = project.outputs("a")
    seen = project.git("show", f"{output['commit']}:seen")
    assert seen.strip() == 'the-key { "tokens": { "access_token": "the-login" } }'
    assert output["answer"] == '[redacted] { "tokens": { "access_token": "[redacted]" } }'


def test_personal_instructions_stay_readable_while_other_tasks_start(project, workspaces):
    project.write("CLAUDE.local.md", "instructions")
    worktree = begin(workspaces, "a")
    file = workspaces.repository.clone.state / "CLAUDE.md"
    workspaces.prepare(worktree)
    with program_access(workspaces, worktree, "claude") as granted, file.open() as exposed:
        workspaces.prepare(begin(workspaces, "b"))
        assert os.path.samestat(os.fstat(exposed.fileno()), file.stat())
        assert run(workspaces, worktree, granted, "cat ../../CLAUDE.md") == "instructions"


def test_a_readable_home_reveals_no_login_or_conversation(project, home):
    secrets = [".claude/.credentials.json", ".claude/projects/talk", ".claude.json", ".codex/auth.json"]
    for name in (*secrets, ".local/share/opencode/auth.json"):
        write(home / name, "a secret ")
    write(home / "notes", "notes")
    write(home / ".claude/skills/own", " and a skill")
    sandbox = Sandbox.open(config.Sandbox(read=("~",)), print)
    workspaces = Workspaces(Repository(project.path, real_runtime()), config.Workspace(), print, sandbox)
    worktree = begin(workspaces, "a")
    command = f"cd {home}; cat {' '.join(secrets)} .local/share/*/* notes ~/.claude/skills/own 2> /dev/null"
    with program_access(workspaces, worktree, "claude") as granted:
        assert run(workspaces, worktree, granted, command) == "notes and a skill"


def test_opencode_can_read_its_usage_plugin_and_keeps_its_settings(project, home, monkeypatch):
    """The program reports what it finds, and exits."""
    script = """echo "$OPENCODE_CONFIG_CONTENT" | tee /dev/stderr | grep -o '/[^:"]*[.]js' | xargs head -c0"""
    write(home / "bin/opencode", f"#!/bin/sh\n{script} && echo readable >&2").chmod(0o755)
    monkeypatch.setenv("PATH", f"{home}/bin:{os.environ['PATH']}")
    workspace = config.Workspace(env={"OPENCODE_CONFIG_CONTENT": '{"theme": "mine", /* a comment */}'})
    project.task("a")
    with (
        worker_for(
            project, config.Agents("opencode"), [], sandbox=config.Sandbox(), workspace=workspace
        ) as worker,
        pytest.raises(Unfit, match=r'(?s)"theme": "mine".*\nreadable'),
    ):
        worker.run(once=True)
