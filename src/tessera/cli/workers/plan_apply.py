"""`tessera up FILE --apply`: give a new or edited plan to agents that are already running."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import nullcontext
from pathlib import Path
from typing import Final

import click

from tessera.cli.common import options
from tessera.cli.workers.plan_files import PlanFile
from tessera.core.errors import InvalidRequest
from tessera.plans import preview
from tessera.repository import config
from tessera.repository.git.checkout import Checkout
from tessera.team.supervisor import default_store, last_run, plan_record, processes, validation
from tessera.team.supervisor.advice import Advice

_UNCHANGED: Final = "No task changes. A finished one runs again only with `tessera retry TASK -m TEXT`."


def apply(
    path: Path,
    url: str,
    key: str | None,
    advice: Advice,
    *,
    format: str | None,
    encoding: str | None,
    sequential: bool,
    rerun: Collection[str],
    dry_run: bool,
) -> None:
    """Print the difference between a plan and its tasks, and apply it. The plan keeps its earlier flags."""
    checkout = Checkout(Path.cwd())
    settings = config.read(checkout.root / config.FILE)
    record = plan_record.read(checkout.root)
    url = default_store.find(checkout, url)
    run, target = last_run.find(checkout.root)
    if target is None or not (run or record.store):
        raise InvalidRequest("no agents have run here yet: omit --apply to start them")
    if record.store not in ("", plan_record.store_id(options.without_password(url))):
        raise InvalidRequest("the agents use another store: pass the --store with which you started them")
    if before := record.plans.get(str(path.resolve())):
        format = format or before.format
        encoding = encoding or before.encoding
        sequential |= before.sequential
    with options.opened(url, key, makes=False) as store:
        plan = PlanFile(
            path,
            settings.queues[0],
            format,
            encoding,
            sequential=sequential,
            rerun=rerun,
            checkout=checkout,
            open_store=lambda: nullcontext(store),
        )
        validation.require_agents_for(plan.tasks, settings)
        edit = plan.edit(store, target, advice)
        click.echo("\n".join(preview.change_lines(edit.changes)) or _UNCHANGED)
        if not (before or sequential) and any(preview.NEW_RULES in each.details for each in edit.changes):
            raise InvalidRequest(
                f"nothing was changed, because {path} may have been started with --sequential. If so, add"
                " that flag. Otherwise stop the agents, and start them again with this plan"
            )
        if not dry_run:
            plan.store(store, target, advice, click.echo)
            if not processes.is_running(checkout.control_path(processes.LOCK)):
                click.echo(f"No agents are running. To start them: {advice.command('up')}")
    for text in edit.refused:
        if text not in plan.version.refused:  # storing has printed those
            click.echo(f"warning: {text}")
