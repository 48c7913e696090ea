"""The changelog's upgrade steps that apply to this machine and repository, for `tessera doctor`.

A step about a new default is listed until `swarm.toml` has the setting, or until the user has run this
version's `tessera team` or `tessera up`. The store's steps are in `maintenance/upgrade_steps.py`.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs.record import table
from tessera.cli.common import confinement
from tessera.core.documents import lenient
from tessera.core.documents.agent_files import json_object
from tessera.core.documents.toml_documents import parse_toml
from tessera.core.errors import InvalidRequest
from tessera.core.locations.repository_store import Repository, repository_of
from tessera.core.names import TEAM_QUEUE, VERSION
from tessera.core.system.file_lock import try_lock
from tessera.core.text.text_decoding import decoded
from tessera.maintenance.models import Advice
from tessera.maintenance.upgrade_steps import Step, applying
from tessera.repository import config
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.command import GitError
from tessera.repository.workspace import included_files
from tessera.team.setup import mcp_config, set_up_record
from tessera.team.started.records import Records
from tessera.team.supervisor import locks
from tessera.wake import paths
from tessera.wake.client import Client
from tessera.wake.errors import WakeError

_HEADER_OF_0_8: Final = "# The agents that `tessera up` starts, and how their work lands."
_TEAM_BUDGET_OF_0_8: Final = config.Budget(day_usd=20, day_tokens=50_000_000)
_SUPERVISOR_REPORT: Final = "team-supervisor.json"


class _Team:
    """The facts about a checkout with a valid `swarm.toml`.

    Attributes:
        is_pending: True if an earlier version has set it up, and the user has not run this one here.
    """

    def __init__(self, checkout: Checkout, repository: Repository) -> None:
        file = checkout.root / config.FILE
        self.checkout = checkout
        self.settings = config.read(file)
        self.records = Records(repository)
        text = decoded(file.read_bytes())
        self._written = parse_toml(text)
        self.is_generated_by_0_8 = text.startswith(_HEADER_OF_0_8)
        consent = self.records.consent()
        self.has_old_consent = consent is not None and not consent.is_confirmed
        is_untracked = not checkout.git.succeeds("ls-files", "--error-unmatch", config.FILE)
        is_set_up = state_directory.was_used(checkout) or (self.is_generated_by_0_8 and is_untracked)
        has_run = state_directory.has_confirmed_settings(checkout) or self.records.verification()
        self.is_pending = (is_set_up or self.has_old_consent) and not has_run

    def lacks(self, section: str, *names: str) -> bool:
        """Return True if the upgrade is pending, and a section has none of these settings."""
        return self.is_pending and self._written.get(section, {}).keys().isdisjoint(names)


def _runs_old_supervisor(team: _Team) -> bool:
    if team.records.running():
        report = lenient.read(team.records.repository.state / _SUPERVISOR_REPORT, dict[str, Any])
        return report is not None and "is_resting" not in report  # a field that 0.8 lacks
    return team.is_pending and locks.is_held(locks.up_lock(team.checkout.root))


def _has_unlimited_queue(team: _Team) -> bool:
    budgets = (team.settings.budgets.get(queue, config.Budget()) for queue in team.settings.queues)
    return team.lacks("budget", "day_usd", "day_tokens") and not all(budget.day_usd for budget in budgets)


def _names_landing_worktree(team: _Team) -> bool:
    commands = (team.settings.workspace.commands, team.settings.landing.tests or "")
    is_named = any("TESSERA_WORKTREE" in command and "landing" in command for command in commands)
    return team.is_pending and is_named and not any("landing/" in command for command in commands)


def _uncopied_installations(team: _Team) -> str:
    workspace = team.settings.workspace
    copied = {pattern.strip("/") for pattern in workspace.copy}
    included = (pattern.strip("/") for pattern in included_files.in_file(team.checkout.root))
    names = [name for name in included if included_files.is_installed(name, workspace) and name not in copied]
    return ", ".join(names) if team.is_pending else ""


def _needs_new_consent(team: _Team) -> bool:
    is_unverified = team.settings.landing.preflight != "skip" and team.records.verification() is None
    return team.has_old_consent and (is_unverified or bool(team.records.missing_consent()))


_TEAM_STEPS: Final[tuple[Step[_Team], ...]] = (
    Step(
        _runs_old_supervisor,
        "an older version is running this repository's agents, and can start no more",
        "run `tessera down`",
    ),
    Step(
        lambda team: team.lacks("sandbox", *config.Sandbox.__struct_fields__),
        "the sandbox is on, although swarm.toml has no settings for it",
        "to run without one, set `enabled = false` under [sandbox]",
    ),
    Step(
        lambda team: team.settings.sandbox.enabled and team.lacks("sandbox", "network", "hosts"),
        "the sandbox reaches only the model and your package hosts",
        'list other hosts and local ports under [sandbox], as in `hosts = ["localhost:5432"]`',
    ),
    Step(
        lambda team: team.lacks("landing", "check") and not config.is_judged_on_forge(team.settings.forge),
        "without a check, each change waits for your approval",
        'set `check` under [landing], or `check = "true"` if there are no tests',
    ),
    Step(
        lambda team: team.is_pending and "|| true" in (team.settings.landing.tests or ""),
        "a failing test fails the check, even after `|| true`",
        "remove that from `check`, and agree to the known failures when asked",
    ),
    Step(
        lambda team: " and ".join(f"`{name}`" for name in ("gates", "hooks") if team.lacks("landing", name)),
        "[landing] does not set {}, and the default is true",
        "set {} to true, or to false to opt out",
    ),
    Step(
        _names_landing_worktree,
        "the check's worktree is named landing/CHECKOUT instead of landing",
        "adapt the command in swarm.toml that reads $TESSERA_WORKTREE",
    ),
    Step(
        _uncopied_installations,
        "worktrees get no copy of {} from .worktreeinclude, because `setup` installs it",
        "if you need the copy, list it in `copy` under [workspace]",
    ),
    Step(
        _has_unlimited_queue,
        "`tessera up` stops at $20 or 50 million tokens a day",
        "to allow more, set `day_usd` and `day_tokens` under [budget]",
    ),
    Step(
        lambda team: (
            team.is_generated_by_0_8 and team.settings.budgets.get(TEAM_QUEUE) == _TEAM_BUDGET_OF_0_8
        ),
        f"the [budgets.{TEAM_QUEUE}] section from 0.8 limits the team to $20 a day, even on a subscription",
        "remove that section of swarm.toml. The next `tessera team` applies the edit",
    ),
    Step(
        lambda team: team.has_old_consent and team.lacks("review", "by_default", "program", "command"),
        "an agent reviews each of a lead's changes, which costs tokens",
        "to opt out, set `by_default = false` under [review]",
    ),
    Step(
        lambda team: ", ".join(each.name for each in confinement.unconfirmed(team.checkout, team.settings)),
        "swarm.toml has unsafe values, and no agent starts until you decide on them: {}",
        "run `tessera team` or `tessera up` in a terminal. In a script, remove them, or pass --keep-settings",
    ),
    Step(
        _needs_new_consent,
        "an older version set up the team",
        "run `tessera team` in a terminal, which also tries your setup and check. Then restart your agents",
    ),
)


def _old_wake_service(repository: Repository | None) -> dict[str, Any] | None:
    with suppress(OSError, WakeError):
        with (paths.run_directory() / paths.LOCK).open() as lock:
            is_running = not try_lock(lock.fileno(), shared=True)
        if is_running:  # otherwise, systemd might start one for the request
            service = Client().ping()
            return service if service["version"] != VERSION else None
    return None


def _unlisted_tool(repository: Repository | None) -> str:
    """Return the rule that Claude Code's settings lack, if they allow a joined server's tools one by one."""
    if repository is None:
        return ""
    with suppress(InvalidRequest, OSError):  # other checks report a damaged file
        settings = json_object(repository.main / mcp_config.CLAUDE_FILE)
        rules = table(settings, "permissions").get("allow") or ()
        for server in set_up_record.read(repository).servers:
            prefix = f"mcp__{server.name}"
            tools = {
                str(rule).removeprefix(prefix) for rule in rules if f"{rule}__".startswith(f"{prefix}__")
            }
            if tools and tools.isdisjoint(("", "__*", "__next_task")):
                return f"{prefix}__next_task"
    return ""


_AGENT_STEPS: Final[tuple[Step[Repository | None], ...]] = (
    Step(
        _old_wake_service,
        "the wake service runs version {0[version]}, and keeps copies of tasks' text",
        "restart it. If an agent has started it, `kill {0[pid]}` is enough",
    ),
    Step(
        _unlisted_tool,
        "joined agents have a new tool, which Claude Code's settings do not allow",
        f"add {{}} to `allow` in {mcp_config.CLAUDE_FILE}",
    ),
)


def of_directory(directory: Path) -> list[Advice]:
    """Return the steps for this machine's agents, and for the repository that contains `directory`."""
    repository = repository_of(directory)
    steps = applying(_AGENT_STEPS, repository)
    if repository and (repository.root / config.FILE).exists():
        with suppress(InvalidRequest, GitError, OSError):  # `team_advice` reports these
            steps += applying(_TEAM_STEPS, _Team(Checkout(directory), repository))
    return steps
