"""The `alerts` commands, which list and dismiss alerts, check a rules file and test its channels.

The decorators from `options` pass a command the open `store` and `emit`, which prints a result as text or
JSON.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera

Command = Callable[..., None]


def takes_file(command: Command) -> Command:
    """Add the required `--alerts FILE` option, the path of the alert rules file, to a command."""
    return click.option(
        "--alerts",
        "file",
        envvar="TESSERA_ALERTS",
        metavar="FILE",
        required=True,
        show_envvar=True,
        help="The alert rules file, as passed to `tessera serve`.",
    )(command)


@click.group()
def alerts() -> None:
    """Manage alerts for questions, failed tasks and stalled queues.

    Notifications are sent by `tessera serve --alerts FILE`. For an example rules file, see
    docs/guides/alerts.md in Tessera's repository.

    \b
    Example:
      tessera alerts test --alerts alerts.toml
    """


@alerts.command("list")
@options.paged("alert", "ID")
@options.prints
@options.takes_store
def list_(store: Tessera, emit: Any, **page: Any) -> None:
    """List open alerts, oldest first.

    \b
    Example:
      tessera alerts list
    """
    response = store.alerts(**page)
    emit(response)
    if not response.is_watched:
        click.echo("No service is sending alerts. Start one with `tessera serve --alerts FILE`.", err=True)


@alerts.command()
@click.argument("alert_id", metavar="ID")
@options.prints
@options.takes_store
def dismiss(store: Tessera, emit: Any, alert_id: str) -> None:
    """Close an alert without changing its tasks or queue.

    \b
    Example:
      tessera alerts dismiss al_0198c2
    """
    emit(store.dismiss_alert(alert_id))


@alerts.command()
@takes_file
@options.prints
def rules(emit: Any, file: str) -> None:
    """Validate a rules file and show its rules and channels.

    \b
    Example:
      tessera alerts rules --alerts alerts.toml
    """
    from tessera.cli.monitoring.alert_views import shown
    from tessera.monitoring.alerts.rules_file import read_rules

    emit(shown(read_rules(file)))


@alerts.command()
@click.argument("channels", metavar="[CHANNEL]...", nargs=-1)
@takes_file
@options.prints
def test(emit: Any, file: str, channels: tuple[str, ...]) -> None:
    """Send a test message to alert channels.

    Without CHANNEL, tests every channel in the rules file. Exits 1 if any delivery fails.

    \b
    Example:
      tessera alerts test desk --alerts alerts.toml
    """
    from tessera.cli.monitoring.alert_views import Trials
    from tessera.core.runtime import real_runtime
    from tessera.monitoring.alerts.channels import trials
    from tessera.monitoring.alerts.rules_file import read_rules

    rules = read_rules(file)
    if unknown := [name for name in channels if name not in rules.channels]:
        known = ", ".join(rules.channels)
        raise click.UsageError(f"channel {unknown[0]} is not defined in {file} (available: {known})")
    response = Trials(trials(rules, channels or tuple(rules.channels), real_runtime()))
    emit(response)
    if not all(trial.arrived for trial in response.trials):
        raise click.exceptions.Exit(1)
