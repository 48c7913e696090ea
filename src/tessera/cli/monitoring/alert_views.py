"""Terminal output for alerts, alert rules and test messages.

A rule names the channels (`tell`) to notify about a kind of problem (`when`). A trial is the outcome of one
test message. `@view` registers a function as the way to print its parameter's type.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.limits import SECOND_US
from tessera.core.timestamps import format_duration, moment

if TYPE_CHECKING:  # importing these at run time would slow down every other command
    from tessera.monitoring.alerts.channels import Trial
    from tessera.monitoring.alerts.rules_file import Rules


class RuleShown(Struct, frozen=True):
    """An alert rule with its defaults filled in. Durations are in seconds."""

    when: str
    queues: list[str]
    tell: list[str]
    after: float
    repeat: float | None
    quiet: str | None


class RulesShown(Struct, frozen=True):
    """The printable content of an alert rules file: its rules and channels, without secrets."""

    rules: list[RuleShown]
    channels: dict[str, str]


class Trials(Struct, frozen=True):
    """The results of sending test messages."""

    trials: list[Trial]


def shown(rules: Rules) -> RulesShown:
    """Return the rules in a form that is safe to print."""
    return RulesShown(
        rules=[
            RuleShown(
                rule.about,
                list(rule.queues),
                list(rule.channels),
                rule.after_us / SECOND_US,
                None if rule.repeat_us is None else rule.repeat_us / SECOND_US,
                None if rule.quiet is None else str(rule.quiet),
            )
            for rule in rules.rules
        ],
        channels={name: channel.shown for name, channel in rules.channels.items()},
    )


@view
def alerts(response: models.Alerts) -> Renderable:
    """Show a table of open alerts."""
    rows = (
        (
            alert.alert_id,
            moment(alert.opened_at),
            alert.title,
            ", ".join(
                f"{sent.channel} {sent.times if sent.told_at else 'not delivered yet'}" for sent in alert.sent
            ),
        )
        for alert in response.alerts
    )
    return text_layout.table("alert, since, title, messages", rows, none="No alerts.")


@view
def alert(response: models.Alert) -> Renderable:
    """Show the details of one alert."""
    facts = {
        "text": response.text,
        "since": moment(response.opened_at),
        "outcome": response.outcome,
    }
    return text_layout.Facts(response.title, facts, "")


@view
def rules(response: RulesShown) -> Renderable:
    """Show a table of rules and a table of channels."""
    from tessera.monitoring.alerts.rules_file import NEVER

    rows = (
        (
            rule.when,
            ", ".join(rule.queues),
            ", ".join(rule.tell),
            duration(rule.after),
            NEVER if rule.repeat is None else duration(rule.repeat),
            rule.quiet or "",
        )
        for rule in response.rules
    )
    rules_table = text_layout.table("when, queues, tell, after, repeat, quiet", rows, none="")
    return Group(
        rules_table, Text(), text_layout.table("channel, destination", response.channels.items(), none="")
    )


def duration(seconds: float) -> str:
    """Format a duration as in a rules file, such as `1h30m`."""
    return format_duration(round(seconds)).replace("min", "m").replace(" ", "")


@view
def trials(response: Trials) -> Renderable:
    """Show a table of test message results."""
    rows = ((trial.channel, trial.to, trial.says or "delivered") for trial in response.trials)
    return text_layout.table("channel, destination, test message", rows, none="")
