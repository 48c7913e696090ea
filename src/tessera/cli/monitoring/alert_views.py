"""Views of alerts, of the rules for them, and of trial messages."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Shown, Text
from tessera.core.limits import SECOND_US

if TYPE_CHECKING:  # every other command would load them, too
    from tessera.alerts.rules_file import Rules
    from tessera.alerts.trial_messages import Trial


class RuleShown(Struct, frozen=True):
    """A rule with its defaults; times are seconds."""

    when: str
    queues: list[str]
    tell: list[str]
    after: float
    repeat: float | None
    quiet: str | None


class RulesShown(Struct, frozen=True):
    """A file without its secrets: the rules, and where each channel leads."""

    rules: list[RuleShown]
    channels: dict[str, str]


class Trials(Struct, frozen=True):
    """What came of each trial message."""

    trials: list[Trial]


def shown(rules: Rules) -> RulesShown:
    """The rules of a file as they may be shown."""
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


def alerts(answer: models.Alerts) -> Shown:
    """A line for each alert."""
    rows = (
        (
            one.alert_id,
            text_layout.moment(one.opened_at),
            one.title,
            ", ".join(
                f"{sent.channel} {sent.times if sent.told_at else 'not taken yet'}" for sent in one.sent
            ),
        )
        for one in answer.alerts
    )
    return text_layout.table("alert, since, what, messages", rows, none="No alerts.")


def alert(answer: models.Alert) -> Shown:
    """One alert, whole."""
    facts = {"text": answer.text, "since": text_layout.moment(answer.opened_at), "outcome": answer.outcome}
    return text_layout.Facts(answer.title, facts, "")


def rules(answer: RulesShown) -> Shown:
    """A line for each rule, then one for each channel."""
    from tessera.alerts.rules_file import NEVER

    rows = (
        (
            rule.when,
            ", ".join(rule.queues),
            ", ".join(rule.tell),
            duration(rule.after),
            NEVER if rule.repeat is None else duration(rule.repeat),
            rule.quiet or "",
        )
        for rule in answer.rules
    )
    drawn = text_layout.table("when, queues, tell, after, repeat, quiet", rows, none="")
    return Group(drawn, Text(), text_layout.table("channel, leads to", answer.channels.items(), none=""))


def duration(seconds: float) -> str:
    """A duration as a file with rules has it, such as `1h30m`."""
    left, written = round(seconds), ""
    for unit, size in (("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1)):
        number, left = divmod(left, size)
        written += f"{number}{unit}" if number else ""
    return written or "0s"


def trials(answer: Trials) -> Shown:
    """A line for each trial message."""
    rows = ((one.channel, one.to, one.says or "arrived") for one in answer.trials)
    return text_layout.table("channel, leads to, trial message", rows, none="")


VIEWS: Final[Mapping[type[Any], Callable[[Any], Shown]]] = {
    models.Alert: alert,
    models.Alerts: alerts,
    RulesShown: rules,
    Trials: trials,
}
