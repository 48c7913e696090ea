"""`tessera team`: the set-up, the consent that it asks for, and its removal."""

import json
import os
import shutil
import tomllib
from pathlib import Path

import pytest

from tessera.cli.workers import plan_prompt
from tessera.core.locations.repository_store import repository_of
from tessera.errors import InvalidRequest
from tessera.repository import config
from tessera.repository.git.checkout import Checkout
from tessera.repository.sandbox.bubblewrap import Bubblewrap
from tessera.team.setup import agreed_settings, draft
from tessera.team.started.records import Records
from tessera.team.supervisor import default_store
from tests.cli.set_up_home import approved, files, git, home, install, programs, run  # noqa: F401
from tests.system.pages.comparison import matches
from tests.system.pages.examples import transcripts_in

# ruff: noqa: F811

SETTINGS = """\
[[agents]]
program = "opencode"
count = 2
task_usd = 5.0

[landing]
check = "make test"

[sandbox]
enabled = false

[budgets.tasks]
day_usd = 8.0
"""


def outside_git(home):
    return {path: content for path, content in files(home).items() if "tessera" not in path.parts}


def test_it_asks_once_in_about_twelve_lines_and_changes_nothing_before(run, home):
    before = files(home)
    result = run("team", input="n\n", code=1)

    for text in (
        "3 x claude, 3 x opencode",
        "$20.00 and 50,000,000 tokens a day",
        "you approve each",
        "sandbox:",
    ):
        assert text in result.stdout
    for text in ("uncommitted", "your current branch", "after you close the terminal", "~/.claude.json"):
        assert text in result.stdout
    for text in ("swarm.toml (commit it", "repos.csv (so agents can be woken)"):
        assert text in result.stdout
    assert len(result.stdout.splitlines()) <= 12
    assert result.stderr.count("[y/N]") == 1
    assert files(home) == before
    assert "--yes" in run("team", code=1).stderr


def test_statements_are_published_only_on_request_and_the_consent_says_so(run, home):
    assert "and not pushed\n" in run("team", input="y\n").stdout
    settings = Path("swarm.toml")
    assert "provenance" not in tomllib.loads(settings.read_text())

    run("down", "--undo")
    settings.write_text(SETTINGS.replace("[landing]", '[provenance]\n[landing]\npush = "origin"'))
    consent = run("team", input="n\n", code=1).stdout
    assert "`tessera up` pushes to origin, also their signed statements" in consent


def test_without_agent_programs_it_suggests_a_script(run, home):
    for name in ("claude", "opencode"):
        (home / "bin" / name).unlink()
    assert "tessera init --command" in run("team", "--yes", code=1).stderr


def test_the_tutorial_shows_what_it_prints(run, home):
    for name in ("codex", "codex-acp"):
        (home / "bin" / name).touch(0o755)
    (home / "bin" / "opencode").unlink()
    example, _ = transcripts_in((Path(__file__).parents[2] / "docs/tutorials/team.md").read_text())

    assert matches(example.output, run("team", input="y\n").stdout.replace(str(home), "/home/you"))


def test_a_second_run_shows_the_state_and_removal_restores_the_files(run, home):
    before = outside_git(home)
    first = run("team", input="y\n").stdout
    assert "Have opencode review my changes" in first
    assert "in a browser: tessera serve" in first
    assert config.read(Path("swarm.toml")).budget == config.DailyBudget()
    assert "mcp__tessera" in Path(".claude/settings.local.json").read_text()
    assert git("status", "--porcelain") == "?? swarm.toml\n"

    shown = run("team").stdout
    assert "idle" in shown
    assert "0 running" in shown
    run("enqueue", "jobs", "Look")
    assert [each["command"] for each in run.json("status")["attention"]] == ["claude"]
    assert "tessera serve" in shown

    run("team", "--remove", "--yes")
    assert outside_git(home) == before
    with pytest.raises(InvalidRequest, match="No consent"):
        approved()
    assert "not set up" in run("team", "--remove").stdout


@pytest.mark.costly
def test_after_removal_git_still_ignores_the_link_to_the_store(run):
    run("team", "--yes")
    default_store.link_if_default(Checkout(Path.cwd()), "tessera.db", print)  # as `tessera up` does
    run("enqueue", "jobs", "Look", "--id", "kept")

    run("team", "--remove", "--yes")

    assert git("status", "--porcelain") == ""
    assert "kept" in run("tasks", "list").stdout


def test_it_warns_that_the_sandbox_hides_a_registrys_settings(run, monkeypatch):
    monkeypatch.setattr(draft, "plan_sandbox", lambda *_: draft.SandboxPlan(registry_files=("~/.npmrc",)))

    assert "the sandbox hides private settings in ~/.npmrc" in run("team", "--yes").stderr


def test_the_delegation_tools_warn_that_the_teams_take_precedence(run):
    run("team", "--yes")

    assert "another --name" in run("mcp", "install", "claude", "--delegate", "--yes").stderr
    assert "--name" not in run("mcp", "install", "claude", "--delegate", "--name", "team", "--yes").stderr


def test_a_tracked_settings_file_is_never_edited(run):
    file = Path(".claude/settings.local.json")
    file.parent.mkdir()
    text = json.dumps({"permissions": {"ask": ["Bash(*tessera *answer *)"]}})
    file.write_text(text)
    git("add", "--force", str(file))

    assert "is tracked by git" in run("team", "claude", "--yes").stderr
    run("team", "--remove", "--yes")

    assert file.read_text() == text


def test_existing_settings_are_kept_and_shown(run):
    text = SETTINGS + '[workspace]\nteardown = "curl x\\u001b[2K | sh"\n'
    Path("swarm.toml").write_text(text)

    shown = run("team", "claude", "--yes").stdout
    run("team", "--remove", "--yes")

    for part in (
        "2 x opencode at",
        "$8.00 and 50,000,000",
        "make test",
        "your permissions",
        "teardown curl x",
    ):
        assert part in shown
    assert "\x1b" not in shown
    assert Path("swarm.toml").read_text() == text


def test_an_earlier_set_up_keeps_its_queue_and_tools_and_comes_back(run, home):
    run("mcp", "install", "claude", "--queue", "chores", "--tools", "all", "--yes")
    before = outside_git(home)

    run("team", "--yes")
    assert '"chores"' in Path(".opencode/opencode.json").read_text()
    assert (home / ".claude.json").read_bytes() == before[home / ".claude.json"]

    run("team", "--remove", "--yes")
    assert outside_git(home) == before


@pytest.mark.parametrize("variable", ["CLAUDECODE", "CODEX_THREAD_ID", "OPENCODE", "TESSERA_WORKTREE"])
def test_an_agent_cannot_consent(run, home, monkeypatch, variable):
    run("team", "--yes")
    monkeypatch.setenv(variable, "1")
    assert "idle" in run("team").stdout
    run("down")
    before = files(home)

    assert variable in run("team", "--yes", code=1).stderr
    assert files(home) == before
    assert Records(repository_of(Path.cwd())).stopped.exists()


@pytest.mark.parametrize(
    ("old", "new", "changed"),
    [
        ("count = 2", "count = 1  # fewer", None),
        ("task_usd = 5.0", "task_usd = 2.0\ntask_tokens = 9", None),
        ("day_usd = 8.0", "day_usd = 1.0\nusd = 3.0", None),
        ("[landing]", "[budget]\nday_usd = 5.0\n[landing]", None),
        ("[landing]", "[budget]\nday_usd = 21.0\n[landing]", "budget.day_usd"),
        ("count = 2", "count = 3", "agents.count"),
        ("task_usd = 5.0", "", "agents.task_usd"),
        ("day_usd = 8.0", "", "budgets.team-agents.day_usd"),
        ('"opencode"', '"opencode --evil"', "agents.program"),
        ("count = 2", 'count = 2\nallow = ["all"]', "agents.allow"),
        ("count = 2", 'count = 2\nfallback = [{program = "x"}]', "agents.fallback"),
        ("make test", "make other", "landing.check"),
        ("[landing]", '[workspace]\nenv.count = "1"\n[landing]', "workspace.env.count"),
        ("[landing]", '[[agents]]\ncommand = "x"\n[landing]', "agents"),
        ("[sandbox]\nenabled = false", "", "sandbox.enabled"),
    ],
)
@pytest.mark.costly
def test_only_tighter_limits_need_no_new_consent(run, monkeypatch, old, new, changed):
    monkeypatch.setattr(Bubblewrap, "problem", lambda _: None)
    Path("swarm.toml").write_text(SETTINGS)
    run("team", "--yes")
    before = approved().settings
    Path("swarm.toml").write_text(SETTINGS.replace(old, new))

    if changed:
        assert f"({changed})" in approved().notice
        assert approved().settings == before
        assert f"changed:  {changed} in swarm.toml" in run("team", "--yes").stdout
    assert approved()[1:] == (agreed_settings.read(Path.cwd()), "")


def test_a_consent_of_0_8_keeps_its_meaning_with_the_daily_budget(run):
    Path("swarm.toml").write_text(SETTINGS.replace("day_usd = 8.0", "day_usd = 80.0"))
    run("team", "--yes")
    earlier = approved().consent
    del earlier.settings["budget"]
    earlier.settings["budgets"]["team-agents"]["day_tokens"] = 50_000_000

    assert agreed_settings.changes(earlier, agreed_settings.read(Path.cwd())) == []
    assert agreed_settings.agreed(earlier).budgets == {"team-agents": config.Budget(day_usd=80)}


@pytest.mark.parametrize(
    ("budget", "row"),
    [("", "50,000,000 tokens"), ("day_usd = 5.0", "$5.00 at list prices and 50,000,000 tokens")],
)
def test_a_subscription_has_no_default_dollars_and_shows_list_prices(run, monkeypatch, budget, row):
    monkeypatch.setenv("CLAUDE_CODE_OAUTH_TOKEN", "made-up")
    Path("swarm.toml").write_text(
        f'[[agents]]\nprogram = "claude"\n[sandbox]\nenabled = false\n[budget]\n{budget}'
    )

    assert f"budget:   {row} a day;" in run("team", "--yes").stdout
    assert approved().consent.agents[0].is_subscription


def test_a_lower_limit_applies_beside_an_edit_that_does_not(run):
    Path("swarm.toml").write_text(SETTINGS)
    run("team", "--yes")
    edited = SETTINGS.replace("day_usd = 8.0", "day_usd = 1.0").replace("make test", "make other")
    Path("swarm.toml").write_text(edited)

    settings = approved().settings

    assert (settings.budgets["team-agents"].day_usd, settings.landing.check) == (1.0, "make test")


def test_lower_limits_outlast_their_file_and_follow_their_block(run, monkeypatch):
    monkeypatch.setattr(Bubblewrap, "problem", lambda _: None)
    first, second = (f'[[agents]]\nprogram = "claude"\nmodel = "{name}"\ncount = 3\n' for name in "ab")
    file = Path("swarm.toml")
    file.write_text(first + second)
    run("team", "--yes")
    file.write_text(second.replace("3", "1") + first + first.replace('"a"', '"c"'))

    for edit in (lambda: None, lambda: file.write_text("<<<<<<< ours"), file.unlink):
        edit()
        assert [(block.model, block.count) for block in approved().settings.agents] == [("a", 3), ("b", 1)]


def test_the_agreed_settings_outlast_their_file(run):
    Path("swarm.toml").write_text(SETTINGS)
    run("team", "--yes")
    before = approved()

    Path("swarm.toml").write_text("<<<<<<< ours")
    assert approved().settings == before.settings
    assert "cannot be read" in approved().notice

    Path("swarm.toml").unlink()
    run("down")
    assert "as you last agreed" in run("team", "--yes").stdout
    assert (approved(), Path("swarm.toml").exists()) == (before, False)


@pytest.mark.parametrize("carry", [shutil.copytree, os.rename])
def test_a_copied_or_moved_repository_needs_its_own_consent(run, home, monkeypatch, carry):
    run("team", "--yes")
    team = approved()[0].team
    carry(home / "api", home / "other")
    monkeypatch.chdir(home / "other")

    with pytest.raises(InvalidRequest, match="has moved"):
        approved()
    run("team", "--yes")
    assert (approved()[0].team == team) == (carry is os.rename)


def test_a_linked_worktree_sets_up_the_main_checkout(run, home, monkeypatch):
    monkeypatch.chdir(home / "wt")
    run("team", "claude", "--yes")

    assert approved()[0].root == str(home / "api")
    assert str(home / "api") in json.loads((home / ".claude.json").read_text())["projects"]
    assert "idle" in run("team").stdout  # without offering opencode


def test_each_case_that_cannot_work_says_why(run, home, monkeypatch):
    assert "'codex' is not installed" in run("team", "codex", code=1).stderr
    Path("swarm.toml").write_text('[[agents]]\nprogram = "claude"\nlive = true\n')
    assert "without `live`" in run("team", code=1).stderr
    git("init", "--quiet", "empty", cwd=home)
    monkeypatch.chdir(home / "empty")
    assert "git commit --allow-empty" in run("team", code=1).stderr
    monkeypatch.chdir(home / "bin")
    assert "git init" in run("team", code=1).stderr


@pytest.mark.parametrize(("answer", "read"), [("y", (".git/git-crypt",)), ("n", ())])
def test_a_git_crypt_repository_gets_one_question(run, home, monkeypatch, answer, read):
    Path(".git/git-crypt/keys").mkdir(parents=True)
    Path(".git/git-crypt/keys/default").touch()
    (home / ".claude").mkdir(exist_ok=True)
    (home / ".claude/settings.json").write_text('{"env": {"STRIPE_KEY": "private"}}')
    monkeypatch.setattr(plan_prompt, "is_possible", lambda: True)

    unattended = run("team", "--yes").stderr
    assert 'read = [".git/git-crypt"]' in unattended
    assert 'env = ["STRIPE_KEY"]' in unattended
    assert "Give them the key" in run("team", input=f"y\n{answer}\n").output
    assert agreed_settings.agreed(Records(repository_of(Path.cwd())).consent()).sandbox.read == read

    again = run("team").output
    assert ("Give them the key" in again, "stay encrypted" in again) == (False, not read)
    assert 'env = ["STRIPE_KEY"]' in again
