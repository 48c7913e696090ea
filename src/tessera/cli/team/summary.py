"""Build the summary that `tessera team` shows before it asks for the user's consent.

It describes what a lead (the agent that the user talks to) may start, one row per topic. A block is one
`[[agents]]` table of `swarm.toml`, and a change lands when it is merged.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import click

from tessera.changes.change import Phase
from tessera.changes.lookups import all_changes
from tessera.core.errors import NotFound
from tessera.core.grouping import group_by
from tessera.core.names import TEAM_QUEUE
from tessera.core.text.money import amount_text, measured_text
from tessera.core.text.safe_text import one_line
from tessera.landing.review import unchecked
from tessera.library import Tessera
from tessera.repository.config import FILE, Agents, TeamConfig
from tessera.repository.git.checkout import Checkout
from tessera.repository.processes import environment
from tessera.repository.sandbox import allowed_hosts
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.workspace import included_files
from tessera.team.agents import review_setup
from tessera.team.agents.daily_budget import daily_limits, is_subscription
from tessera.team.agents.launching.logins import login_of, withheld
from tessera.team.agents.task_costs import spent_on
from tessera.team.setup.detection import detect
from tessera.team.started.records import Records
from tessera.wake import gita

Rows = dict[str, str]
FILES_NAMED_MAX: Final = 3  # of one ignored directory
_LIFETIME: Final = "even after you close the terminal, until `tessera down`"
WEB_UI: Final = "tessera serve"


def show(heading: str, rows: Mapping[str, str]) -> None:
    """Print the rows that have a value. Control characters in `swarm.toml` cannot hide any."""
    lines = (f"  {name + ':':10}{one_line(value)}" for name, value in rows.items() if value)
    click.echo("\n".join([heading, *lines]))


def settings(team_config: TeamConfig, checkout: Checkout, *, is_own: bool) -> Rows:
    """Describe the settings. `is_own` is True if Tessera has generated them, so that none is a surprise.

    Raise `InvalidRequest` if they ask for a sandbox that this machine cannot enforce.
    """
    blocks = [block for block in team_config.agents if block.is_startable]
    sandbox = Sandbox.open(team_config.sandbox, lambda _: None)
    return {
        "agents": f"up to {', '.join(map(_block, blocks))} at a time, {_LIFETIME}",
        "logins": _logins(team_config, blocks),
        "budget": f"{_budget(team_config, blocks)}; beyond that, you are asked",
        "install": team_config.workspace.install or "",
        "setup": team_config.workspace.setup or "",
        "check": _check(team_config),
        "omits": _omitted(team_config, checkout),
        "review": _review(team_config, blocks),
        "sandbox": _sandbox(sandbox),
        "network": _network(team_config, sandbox, checkout),
        "copies": _copies(team_config, checkout),
        "also": "" if is_own else "; ".join(_further(team_config, blocks)),
    }


def consequences(team_config: TeamConfig, files: list[Path], changed: list[str]) -> Rows:
    """Describe what the user agrees to besides the settings, and the `files` that the set-up edits."""
    return {
        "privacy": "the providers of these programs see your files, including uncommitted ones",
        "changes": _changes(team_config),
        "edits": ", ".join(map(_edited, files)),
        "changed": ", ".join(changed) and f"{', '.join(changed)} in {FILE}, since you last agreed",
    }


def state(records: Records, store: Tessera) -> Rows:
    """Describe what the started agents are doing, and have spent today."""
    running = records.running()
    owner = "were started on demand" if running and running.is_on_demand else "belong to `tessera up`"
    rows = {
        "state": f"agents are running, and {owner}" if running else "idle; a lead starts agents as needed"
    }
    with suppress(NotFound):  # no agent has been started yet
        changes = list(all_changes(store, TEAM_QUEUE, unfinished=True))
        working = [found.task for found in changes if found.change.phase is not Phase.LANDING]
        leased = sum(task.state == "leased" for task in working)
        used = spent_on(store, TEAM_QUEUE, f"{store.counts().as_of[:10]}T00:00:00Z")
        rows["tasks"] = f"{leased} running, {len(working) - leased} waiting"
        if unlanded := len(changes) - len(working):
            rows["tasks"] += f", {unlanded} not landed yet"
        tokens = f", {used.tokens:,} tokens" if used.tokens else ""
        consent = records.consent()
        is_listed = consent and any(agent.is_subscription for agent in consent.agents)
        dollars = f"{used.dollars} at list prices" if is_listed else used.dollars
        rows["today"] = measured_text(used.usd, dollars, unmeasured=True) + tokens
    return rows | {"log": _short(records.log) if records.log.exists() else "", "web UI": WEB_UI}


def _changes(team_config: TeamConfig) -> str:
    landing = team_config.landing
    statements = ", also their signed statements" if team_config.provenance.publish else ""
    later = f"; `tessera up` pushes to {landing.push}{statements}" if landing.push else ""
    if landing.branch_per_change:
        return f"are each committed to a new branch, and not pushed{later}"
    return f"are committed to {landing.into or 'your current branch'}, and not pushed{later}"


def _edited(path: Path) -> str:
    purposes = {FILE: " (commit it to share it)", gita.registry_path().name: " (so agents can be woken)"}
    return _short(path) + purposes.get(path.name, "")


def _budget(team_config: TeamConfig, blocks: list[Agents]) -> str:
    """Describe the lowest daily limits of the agents that a lead starts."""
    included = [is_subscription(block.executable, block.model) for block in blocks]
    queue_budget = team_config.budgets[TEAM_QUEUE]
    chosen = queue_budget.day_usd, queue_budget.day_tokens
    daily_usd, daily_tokens = daily_limits(team_config.budget, *chosen, is_included=all(included))
    prices = ""
    if any(included):
        prices = (
            " at list prices"
            if team_config.budget.day_usd or queue_budget.day_usd or queue_budget.usd
            else " (not for subscriptions)"
        )

    def amounts(usd: Iterable[float | None], tokens: Iterable[int | None]) -> str:
        texts = [f"${amount_text(amount)}{prices}" for amount in sorted(filter(None, usd))[:1]]
        texts += [f"{amount:,} tokens" for amount in sorted(filter(None, tokens))[:1]]
        return " and ".join(texts)

    periods = {
        "a day": amounts([daily_usd, queue_budget.day_usd], [daily_tokens, queue_budget.day_tokens]),
        "in total": amounts([queue_budget.usd], [queue_budget.tokens]),
    }
    return ", ".join(f"{text} {period}" for period, text in periods.items() if text)


def _block(block: Agents) -> str:
    details = ", ".join(filter(None, (block.name, block.model, block.mode)))
    return f"{block.count} x {block.runs}" + (f" ({details})" if details else "")


def _logins(team_config: TeamConfig, blocks: list[Agents]) -> str:
    env = environment.extended(os.environ, team_config.workspace.env)
    logins = []
    for block in filter(None, (*blocks, team_config.review.agent)):
        others = ((fallback.program or block.runs, fallback.model) for fallback in block.fallback)
        for command, model in ((block.runs, block.model), *others):
            name = Path(command.split()[0]).name
            if text := login_of(name, env, model).text:
                declined = " (not the key that you declined)" if withheld(name, env) else ""
                logins.append(f"{name}: {text}{declined}")
    return "; ".join(dict.fromkeys(logins))


def _copies(team_config: TeamConfig, checkout: Checkout) -> str:
    """List the ignored files that agents will get, and the patterns that may select more."""
    selected = included_files.select(checkout, team_config.workspace)
    names = [
        name
        for entry, files in group_by(sorted(selected), selected.__getitem__).items()
        for name in (files if len(files) <= FILES_NAMED_MAX else [f"{len(files):,} files in {entry}"])
    ]
    patterns = included_files.patterns_of(checkout.root, team_config.workspace)
    if others := [pattern for pattern in patterns if pattern.removeprefix("/") not in selected]:
        names.append(f"any ignored file that matches {' '.join(others)}")
    return f"{', '.join(names)}; agents can read these" if names else ""


def _omitted(team_config: TeamConfig, checkout: Checkout) -> str:
    gaps = detect(checkout).not_covered(team_config.landing.tests)
    return f"{'; '.join(gaps)}. Add those that matter to {FILE}" if gaps else ""


def _check(team_config: TeamConfig) -> str:
    if unchecked.is_missing(team_config.landing):
        return f'none, so you approve each change; set `check` in {FILE}, to "true" if there are no tests'
    return team_config.landing.tests or "none, because you have stated that there are no tests"


def _review(team_config: TeamConfig, blocks: list[Agents]) -> str:
    person = "; you approve each change" if team_config.review.person else ""
    if team_config.review.agent:
        return f"every change, by {team_config.review.agent.runs}{person}"
    if not team_config.review.by_default:
        return f"by no agent, unless you ask for one{person}"
    return review_setup.describe_default_review(blocks, os.environ) + person


def _sandbox(sandbox: Sandbox | None) -> str:
    return "none, so agents run with your permissions" if sandbox is None else f"on ({sandbox.backend.name})"


def _network(team_config: TeamConfig, sandbox: Sandbox | None, checkout: Checkout) -> str:
    if sandbox is None or team_config.sandbox.network == "open":
        return "open, so agents can send what they read to any host"
    asks = team_config.sandbox.network == "packages"
    detected = allowed_hosts.preview(checkout, team_config.workspace) if asks else ()
    names = dict.fromkeys(
        host.removesuffix(":443") for host in (*detected, *team_config.sandbox.listed_hosts)
    )
    local = () if sandbox.backend.isolates_ports() else ("all of your servers on localhost",)
    return f"only {', '.join(['the models', *names, *local])}" + (
        "; for others, you are asked" if asks else ""
    )


def _further(team_config: TeamConfig, blocks: list[Agents]) -> Iterator[str]:
    """Yield the other settings that run a command, or that give agents more access."""
    sandbox = team_config.sandbox
    by_setting = {
        "fallback": [fallback.program for block in blocks for fallback in block.fallback if fallback.program],
        "allow": [rule for block in blocks for rule in block.allow],
        "teardown": [team_config.workspace.teardown] if team_config.workspace.teardown else [],
        "token_command": [team_config.forge.token_command]
        if team_config.forge and team_config.forge.token_command
        else [],
        "env": [*team_config.workspace.env, *sandbox.env],
        "mcp_servers": sandbox.mcp_servers,
        "read": sandbox.read,
        "write": sandbox.write,
        "seatbelt": sandbox.seatbelt_rules,
        "wrapper": [shlex.join(sandbox.wrapper)] if sandbox.wrapper else [],
    }
    return (f"{name} {', '.join(dict.fromkeys(values))}" for name, values in by_setting.items() if values)


def _short(path: Path) -> str:
    if path.is_relative_to(Path.cwd()):
        return str(path.relative_to(Path.cwd()))
    return f"~/{path.relative_to(Path.home())}" if path.is_relative_to(Path.home()) else str(path)
