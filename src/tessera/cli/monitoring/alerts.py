"""`tessera alerts`: what people are told of, by which rules, and whether the messages arrive."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera

Body = Callable[..., None]


def takes_file(body: Body) -> Body:
    """Add `--alerts`, as `tessera serve` has it."""
    return click.option(
        "--alerts",
        "file",
        envvar="TESSERA_ALERTS",
        metavar="FILE",
        required=True,
        show_envvar=True,
        help="The file with the rules, as `tessera serve` takes it.",
    )(body)


@click.group()
def alerts() -> None:
    """Tell people what needs them: questions, dead tasks, queues that stand still.

    `tessera serve --alerts FILE` sends the messages; docs/guides/alerts.md has a file to start from.

    \b
    Example:
      tessera alerts test --alerts alerts.toml
    """


@alerts.command("list")
@options.paged("alert", "ID")
@options.prints
@options.takes_store
def list_(store: Tessera, say: Any, **page: Any) -> None:
    """List what people are told of and what is not over, oldest first.

    \b
    Example:
      tessera alerts list
    """
    answer = store.alerts(**page)
    say(answer)
    if not answer.is_watched:
        click.echo("No service tells of these: start one with tessera serve --alerts FILE", err=True)


@alerts.command()
@click.argument("alert_id", metavar="ID")
@options.prints
@options.takes_store
def dismiss(store: Tessera, say: Any, alert_id: str) -> None:
    """End an alert that needs nobody any more. What it is about stays as it is.

    \b
    Example:
      tessera alerts dismiss al_0198c2
    """
    say(store.dismiss_alert(alert_id))


@alerts.command()
@takes_file
@options.prints
def rules(say: Any, file: str) -> None:
    """Check a file, and show who is told of what by it.

    \b
    Example:
      tessera alerts rules --alerts alerts.toml
    """
    from tessera.alerts.rules_file import read_rules
    from tessera.cli.monitoring.alert_views import shown

    say(shown(read_rules(file)))


@alerts.command()
@click.argument("channels", metavar="[CHANNEL]...", nargs=-1)
@takes_file
@options.prints
def test(say: Any, file: str, channels: tuple[str, ...]) -> None:
    """Send a trial message to every channel of a file, or to some. Exits 1 if one does not take it.

    \b
    Example:
      tessera alerts test desk --alerts alerts.toml
    """
    from tessera.alerts.rules_file import read_rules
    from tessera.alerts.trial_messages import trials
    from tessera.cli.monitoring.alert_views import Trials

    rules = read_rules(file)
    if unknown := [name for name in channels if name not in rules.channels]:
        known = ", ".join(rules.channels)
        raise click.UsageError(f"{unknown[0]} is no channel of {file}: it has {known}")
    answer = Trials(trials(rules, channels or tuple(rules.channels)))
    say(answer)
    if not all(trial.arrived for trial in answer.trials):
        raise click.exceptions.Exit(1)
