"""Translate the cron expressions that people write into the subset that the CronSim library parses.

A schedule stores its expression as it was written. Shorthands such as `@daily`, and ranges that end on
Sunday, are translated each time the expression is used.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Final

from cronsim import CronSim, CronSimError

from tessera.core.errors import InvalidRequest

_SHORTHANDS: Final = {
    "@hourly": "0 * * * *", "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
}  # fmt: skip
# Each field's name, its number of values, and the unit of the equivalent interval.
_FIELDS: Final = (
    ("minute", 60, "m"),
    ("hour", 24, "h"),
    ("day-of-month", 31, "d"),
    ("month", 12, None),
    ("day-of-week", 7, "d"),
)
_RANGE_TO_SUNDAY: Final = re.compile(r"\b(MON|TUE|WED|THU|FRI|SAT|0?[1-7])-(?:SUN|0+)\b", re.IGNORECASE)
_STEP: Final = re.compile(r"/([0-9]+)")
_ANY_DATE: Final = datetime(1970, 1, 1, tzinfo=UTC)


def normalized(cron: str) -> str:
    """Rewrite a cron expression so that the CronSim library can parse it.

    Shorthands such as `@daily` are expanded. A range that ends on Sunday gets the number 7, so `SAT-SUN`
    becomes `SAT-7`.
    """
    fields = _SHORTHANDS.get(cron.strip().lower(), cron).split()
    return " ".join([*fields[:4], *(_RANGE_TO_SUNDAY.sub(r"\1-7", field) for field in fields[4:])])


def validate(cron: str) -> None:
    """Raise `InvalidRequest` if a cron expression cannot be parsed.

    The message suggests a fix where possible.
    """
    expression = normalized(cron)
    if expression.startswith("@"):
        raise InvalidRequest(
            f"cron: unknown shorthand. Use one of {', '.join(_SHORTHANDS)}, or --every for an interval"
        )
    fields = expression.split()
    if len(fields) != len(_FIELDS):
        raise InvalidRequest(
            "cron: expected five fields (minute, hour, day of month, month, day of week). "
            "For example, 0 3 * * 1 runs on Mondays at 03:00"
        )
    try:
        CronSim(expression, _ANY_DATE)
    except CronSimError as error:
        problem = str(error).lower()
        field = next(
            (text for text, (name, _, _) in zip(fields, _FIELDS, strict=True) if problem == f"bad {name}"), ""
        )
        raise InvalidRequest(f"cron: {problem}{_hint(field)}") from error


def reject_oversized_steps(cron: str) -> None:
    """Raise `InvalidRequest` if a cron step (the N in `*/N`) is larger than its field's range.

    Such a step is misleading: `*/90` in the minute field would run every 60 minutes, not every 90. Call
    `validate` first. Check only new expressions, because existing schedules with such a step must keep
    running.
    """
    for field, (name, size, unit) in zip(normalized(cron).split(), _FIELDS, strict=True):
        step = _largest_step(field)
        if step > size:
            interval = f" For a fixed interval, use --every {step}{unit} (every_seconds)." if unit else ""
            raise InvalidRequest(
                f"cron: a step (*/N) in the {name} field can be at most {size}, not {step}.{interval}"
            )


def explained(cron: str) -> str:
    """Return an English description of the times that a valid cron expression matches."""
    fields = normalized(cron).split()
    parsed = CronSim(" ".join(fields), _ANY_DATE)
    for index, values in enumerate((parsed.minutes, parsed.hours)):
        if _largest_step(fields[index]) > _FIELDS[index][1]:  # CronSim would claim "every 90th minute"
            fields[index] = ",".join(map(str, sorted(values)))
    return CronSim(" ".join(fields), _ANY_DATE).explain()


def _largest_step(field: str) -> int:
    return max(map(int, _STEP.findall(field)), default=1)


def _hint(field: str) -> str:
    if "?" in field:
        return ": write * instead of ?"
    if "-" in field:
        return ": a range must ascend. Split one that wraps around, as in 22-23,0-2 or FRI-SUN,MON"
    return ""
