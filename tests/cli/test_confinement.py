"""Agents are confined unless the user decides otherwise, and the consent shows what they get."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from tessera.cli.common import confinement
from tessera.repository import config
from tessera.repository.sandbox import sandbox
from tessera.repository.sandbox.bubblewrap import Bubblewrap
from tessera.repository.sandbox.landlock import Landlock
from tests.cli.set_up_home import approved, files, git, home, programs, run  # noqa: F401

# ruff: noqa: F811

FILE = Path("swarm.toml")
EARLIER = """\
# The agents that `tessera up` starts, and how their work lands.
[[agents]]
command = "true"

[sandbox]
enabled = true
network = "open"            # or "none", or a list such as ["pypi.org", "localhost:5432"]

[workspace]
copy = ["/.env", "/samples"]  # ignored files to copy from your checkout

[landing]
check = "true"              # a comment of the user's
preflight = "skip"
"""


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setattr(confinement, "sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True)))


@pytest.fixture
def no_sandbox(home, monkeypatch):
    monkeypatch.setattr(Bubblewrap, "problem", lambda _: "it is not installed (install bubblewrap)")


@pytest.fixture
def only_landlock(no_sandbox, monkeypatch):
    monkeypatch.setattr(sandbox, "_candidates", lambda _: [Bubblewrap, Landlock])
    monkeypatch.setattr(Landlock, "problem", lambda self: None if self.settings.network == "open" else "no")


def used_by_an_earlier_version(text=EARLIER):
    FILE.write_text(text)
    git("add", FILE)
    git("commit", "-m", "Add settings")
    Path(".git/tessera").mkdir()
    Path(".git/tessera/state").write_text("api-12345678")


def row(output, name):
    return next(line for line in output.splitlines() if line.startswith(f"  {name}:"))


@pytest.mark.parametrize(
    ("machine", "flag", "expected"),
    [
        ("no_sandbox", "--no-sandbox", config.Sandbox(enabled=False)),
        ("only_landlock", "--open-network", config.Sandbox(network="open")),
    ],
)
@pytest.mark.parametrize("has_file", [False, True])
def test_only_a_flag_or_a_person_accepts_less_confinement(
    run, home, request, machine, flag, expected, has_file
):
    request.getfixturevalue(machine)
    if has_file:
        run("init")
        assert config.read(FILE).sandbox == config.Sandbox()
    before = files(home)
    for refused in (run("team", "--yes", code=1), run("team", input="y\n", code=1)):
        assert "bubblewrap: it is not installed (install bubblewrap)" in refused.stderr
        assert flag in refused.stderr
    assert files(home) == before

    run("team", "--yes", flag)
    assert config.read(FILE).sandbox == approved().settings.sandbox == expected
    assert "idle" in run("team").stdout
    run("team", "--remove", "--yes")
    assert FILE.exists() == has_file


@pytest.mark.usefixtures("no_sandbox", "terminal")
def test_the_dialog_gives_the_reason_and_offers_to_run_without_a_sandbox(run):
    assert "(install bubblewrap)" in run("team", "--yes", input="\n", code=1).stderr
    assert not FILE.exists()

    result = run("team", input="y\n")
    assert "none, so agents run with your permissions" in result.stdout
    assert (result.stderr.count("[y/N]"), "Allow this without a sandbox?" in result.stderr) == (1, True)
    assert not approved().settings.sandbox.enabled


def test_no_secret_is_copied_unless_it_is_named_and_the_consent_lists_every_copy(run):
    for name in (".env", ".env.live", ".npmrc", "data/a", *(f"samples/{n}" for n in range(1_200))):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text("secret")
    Path(".gitignore").write_text(".env*\n.npmrc\nsamples/\ndata/\n")
    assert "copies:" not in run("team", "--yes").stdout
    assert approved().settings.workspace.copy == ()

    Path(".worktreeinclude").write_text("# Test data\nsamples/\n.env.*\n")
    FILE.write_text(FILE.read_text().replace('# copy = [".env"]', 'copy = ["/data/a"]'))
    assert (approved().settings.workspace.include, ".worktreeinclude" in approved().notice) == ((), True)
    copies = row(run("team", "--yes").stdout, "copies")
    assert (
        ".env.live, data/a, 1,200 files in samples/, any ignored file that matches samples/ .env.*;" in copies
    )


def test_the_consent_names_each_programs_login(run, home, monkeypatch):
    key = "sk-ant-api03-for-another-application"
    monkeypatch.setenv("ANTHROPIC_API_KEY", key)
    (home / ".claude").mkdir()
    (home / ".claude/.credentials.json").write_text('{"claudeAiOauth": {"accessToken": "a"}}')
    shown = run("team", input="n\n", code=1).stdout
    assert "claude: the key in ANTHROPIC_API_KEY" in row(shown, "logins")

    (home / ".claude.json").write_text(json.dumps({"customApiKeyResponses": {"rejected": [key[-20:]]}}))
    shown += (declined := run("team", input="n\n", code=1).stdout)
    assert "claude: your subscription (not the key that you declined)" in row(declined, "logins")
    assert key[-20:] not in shown


@pytest.mark.parametrize(
    "command",
    [
        ("team", "--yes"),
        ("up", "--drain"),
        ("plan", "Fix it"),
        ("land", "tasks", "--worker", "w", "--drain"),
        ("work", "tasks", "--drain", "--agent", "claude"),
    ],
)
@pytest.mark.costly
def test_without_a_terminal_earlier_settings_stop_the_command(run, command, monkeypatch):
    used_by_an_earlier_version()
    run("enqueue", "tasks", "Fix it")
    error = run(*command, code=1).stderr
    for text in ('sandbox.network = "open"', 'workspace.copy = ["/.env"]', "--keep-settings"):
        assert text in error

    monkeypatch.setenv("CLAUDECODE", "1")
    assert "only the user" in run(*command, "--keep-settings", code=1).stderr.lower()
    monkeypatch.delenv("CLAUDECODE")
    run("team", "--yes", "--keep-settings")
    assert (FILE.read_text(), approved().settings.sandbox.network) == (EARLIER, "open")
    assert "idle" in run("team").stdout


@pytest.mark.usefixtures("terminal")
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
@pytest.mark.parametrize("answer", ["y", "keep"])
@pytest.mark.costly
def test_one_question_covers_the_earlier_settings_and_the_consent(run, answer, line_end):
    text = EARLIER.replace("enabled = true", "enabled = false").replace("\n", line_end)
    used_by_an_earlier_version(text)
    run("team", input="n\n", code=1)
    assert FILE.read_bytes() == text.encode()

    assert run("team", input=f"{answer}\n").stderr.count("?") == 1

    settings = approved().settings
    if answer == "keep":
        assert (FILE.read_bytes(), settings.sandbox.enabled) == (text.encode(), False)
    else:
        assert (settings.sandbox, settings.workspace.copy) == (config.Sandbox(), ("/samples",))
        assert config.read(FILE).sandbox == config.Sandbox()
        assert f"# a comment of the user's{line_end}".encode() in FILE.read_bytes()
    assert "idle" in run("team").stdout


@pytest.mark.usefixtures("terminal", "only_landlock")
def test_the_one_question_keeps_only_what_this_machine_needs(run):
    used_by_an_earlier_version()
    assert "with an open network, and remove the other values?" in run("team", input="y\n").stderr
    settings = config.read(FILE)
    assert (settings.sandbox.network, settings.workspace.copy) == ("open", ("/samples",))


def test_a_file_that_only_an_earlier_init_wrote_is_questioned_unless_it_is_committed(run):
    FILE.write_text(EARLIER)
    assert "--keep-settings" in run("team", "--yes", code=1).stderr
    git("add", FILE)
    git("commit", "-m", "Add settings")
    assert "open" in row(run("team", "--yes").stdout, "network")


def test_a_later_edit_is_the_users_choice(run):
    used_by_an_earlier_version('[[agents]]\ncommand = "true"\n')
    run("team", "--yes")
    FILE.write_text(EARLIER)
    assert "open" in row(run("team", "--yes").stdout, "network")
