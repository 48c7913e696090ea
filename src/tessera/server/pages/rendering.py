"""Jinja rendering and template filters. All output is escaped, so user content is only ever shown as text."""

from __future__ import annotations

import hashlib
import re
from functools import cache
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import msgspec
from jinja2 import Environment, FileSystemLoader, StrictUndefined
from markupsafe import Markup, escape

from tessera.changes.failures import failure_in
from tessera.changes.reviews import display
from tessera.core.error_causes import error_summary, readable_error
from tessera.core.limits import SECOND_US
from tessera.core.names import VERSION
from tessera.core.redaction import redact
from tessera.core.states import STATES, state_word
from tessera.core.task_addresses import addresses_of, shown_labels, without_warning
from tessera.core.text.money import NOT_MEASURED, amount_text, measured_text, total_text
from tessera.core.text_tasks import DEFAULT_KIND
from tessera.core.timestamps import UNITS, format_duration, instant_us, rfc3339
from tessera.server.pages.sparklines import sparkline
from tessera.server.pages.summaries import failure_summary, inline
from tessera.server.pages.task_pages.task_edits import present_values
from tessera.server.pages.time_axis import span
from tessera.server.pages.user_text import document, markdown, reading, start_page, text

HERE: Final = Path(__file__).parent
_JUST_NOW_SECONDS: Final = 5
_STATE_NAMES: Final = {"working": "running", "parked": "needs you"}
_JSON_TOKEN: Final = re.compile(r'"((?:[^"\\]|\\.)*)"?|[{}]|[:,] ?')


def page(template: str, **context: Any) -> bytes:
    """Render a template to bytes. An undefined variable raises an error."""
    start_page()
    return _environment().get_template(template).render(**context).encode(errors="replace")


def static_names() -> list[str]:
    """Return the path of every static file, relative to the static directory."""
    root = HERE / "static"
    return sorted(path.relative_to(root).as_posix() for path in root.rglob("*") if path.is_file())


@cache
def _asset(name: str) -> str:
    return f"/pages/{name}?v={hashlib.sha256(static(name)).hexdigest()[:12]}"


@cache
def static(name: str) -> bytes:
    """Return the content of a static file."""
    return (HERE / "static" / name).read_bytes()


@cache
def _environment() -> Environment:
    environment = Environment(
        loader=FileSystemLoader(HERE / "templates"),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    environment.filters.update(
        duration=duration,
        instant=rfc3339,
        text=text,
        markdown=markdown,
        without_warning=without_warning,
        redacted=redact,
        revealed=revealed,
        one_line=display.one_line,
        document=document,
        reading=reading,
        shown_labels=shown_labels,
        addresses=addresses_of,
        kind_hint=kind_hint,
        short=short,
        compact=compact,
        marked=marked,
        highlighted=highlighted,
        ago=ago,
        lasted=lasted,
        span=span,
        number=number,
        size=byte_size,
        plural=plural,
        money=money,
        cost=cost,
        figure=figure,
        sparkline=sparkline,
        error_summary=error_summary,
        highlighted_lines=display.highlighted,
        state_name=state_name,
        yes_or_no=yes_or_no,
        readable_title=readable_title,
        readable_error=readable_error,
        inline=inline,
        failure=failure_in,
        failure_summary=failure_summary,
        present_values=present_values,
    )
    environment.globals.update(
        version=VERSION,
        states=STATES,
        path_of=path_of,
        between=seconds_between,
        asset=_asset,
    )
    return environment


def path_of(*parts: str, **fields: str | None) -> str:
    """Build a percent-encoded URL path, with a query string of the non-empty `fields`."""
    query = "&".join(f"{name}={quote(value, safe='')}" for name, value in fields.items() if value)
    return "/" + "/".join(quote(part, safe="") for part in parts) + (f"?{query}" if query else "")


def ago(stamp: str, now: str) -> str:
    """Format a time relative to `now`, such as `5 min ago` or `in 1 h 56 min`."""
    seconds = seconds_between(instant_us(now), instant_us(stamp))
    if abs(seconds) < _JUST_NOW_SECONDS:
        return "just now"
    return f"{_one_unit(seconds)} ago" if seconds > 0 else f"in {duration(-seconds)}"


def lasted(begin: str, end: str) -> str:
    """Format the time between two timestamps using a single unit, such as `5 min`."""
    return _one_unit(max(0, seconds_between(instant_us(end), instant_us(begin))))


def _one_unit(seconds: float) -> str:
    unit, size = next(((unit, size) for unit, size in UNITS if seconds >= size), ("s", 1))
    return f"{int(seconds // size)} {unit}"


def number(count: int) -> str:
    """Format a number with thousands separators."""
    return f"{count:,}"


def byte_size(count: int) -> str:
    """Format a number of bytes, such as `12 bytes` or `1.5 MiB`."""
    for unit, size in (("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)):
        if count >= size:
            return f"{count / size:,.1f} {unit}"
    return plural(count, "byte")


def plural(count: int, noun: str) -> str:
    """Format a count with a regular noun, such as `1 task` or `2,000 tasks`."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def money(dollars: float, unpriced: int = 0, *, short: bool = False) -> str:
    """Format US dollars with two decimals, or four below a cent, and mark a total that is partial."""
    if unpriced and not dollars:
        return NOT_MEASURED
    return total_text(f"${amount_text(dollars)}", unpriced, short=short)


def cost(
    dollars: float,
    unpriced: int = 0,
    *,
    unmeasured: bool = False,
    short: bool = False,
    is_recorded: bool = False,
) -> str:
    """Format what work has cost, or "not measured". `unmeasured` means that part of it reported no usage.

    Zero counts as a cost only if it `is_recorded`, as for a free model.
    """
    return measured_text(
        dollars if dollars or is_recorded else None,
        money(dollars, unpriced, short=short),
        unmeasured=unmeasured,
        short=short,
    )


def figure(value: float | None, unit: str, unpriced: int = 0) -> str:
    """Format a `count`, `usd`, `seconds` or `rate` value. A missing value becomes a dash."""
    if value is None:
        return "\u2013"
    if unit == "usd":
        return money(value, unpriced, short=True)
    if unit == "rate":
        return "<0.1%" if 0 < value < 0.001 else f"{value:.1%}"
    if unit == "seconds":
        name, size = next(((name, size) for name, size in UNITS if value >= size), ("ms", 0.001))
        decimals = 1 if size >= 1 and value < 10 * size else 0
        return f"{value / size:.{decimals}f} {name}"
    return f"{value:,.0f}"


def duration(seconds: float) -> str:
    """Format a duration in its two largest units, such as `2 h 5 min`."""
    return format_duration(seconds, units=2)


def revealed(content: str) -> Markup:
    """Escape text for HTML, and make hidden characters visible.

    Control, bidirectional and invisible characters are shown as highlighted escape sequences. `content` may
    already be HTML.
    """
    keep = Markup if isinstance(content, Markup) else escape
    return Markup("").join(
        Markup("<mark>{}</mark>").format(part) if is_escape else keep(part)
        for part, is_escape in display.segments(content)
    )


def compact(raw: msgspec.Raw) -> str:
    """Format a small JSON document on one line. Null becomes an empty string."""
    body = bytes(raw)
    return "" if body == b"null" else text(body.decode(errors="replace"))


def marked(content: str) -> Markup:
    """Escape text and render `backticks` as code."""
    parts = content.split("`")
    if len(parts) % 2 == 0:  # a backtick is unmatched
        return escape(content)
    return Markup("").join(
        Markup("<code>{}</code>").format(part) if number % 2 else escape(part)
        for number, part in enumerate(parts)
    )


def highlighted(content: str, pattern: re.Pattern[str]) -> Markup:
    """Escape `content` and wrap each match of `pattern` in `<mark>`.

    The whole pattern must be enclosed in a single capture group.
    """
    return Markup("").join(
        Markup("<mark>{}</mark>").format(part) if number % 2 else escape(part)
        for number, part in enumerate(pattern.split(content))
    )


def short(task_id: str) -> str:
    """Abbreviate a long id to its last 12 characters."""
    return task_id if len(task_id) <= 20 else f"…{task_id[-12:]}"


def seconds_between(later_us: int, earlier_us: int) -> float:
    """Return the seconds between two times given in microseconds."""
    return (later_us - earlier_us) / SECOND_US


def state_name(state: str) -> str:
    """Return the web UI's label for a task's state or board stage, such as "failed" for `dead`.

    Only displayed text is reworded. URLs and form values still use the API's terms.
    """
    return _STATE_NAMES.get(state, state_word(state).replace("-", " "))


def yes_or_no(document: str) -> str:
    """Return "Yes" or "No" for a JSON boolean, and any other document unchanged."""
    return {"true": "Yes", "false": "No"}.get(document, document)


def readable_title(title: str) -> str:
    """Rewrite a title that is the beginning of a JSON object, so that `{"page":3}` becomes `page: 3`."""

    def rewrite(token: re.Match[str]) -> str:
        if token[1] is not None:
            return token[1]  # a string, without its quotes
        return "" if token[0] in "{}" else f"{token[0][0]} "

    return _JSON_TOKEN.sub(rewrite, title) if title.startswith('{"') else title


def kind_hint(kind: str, title: str, queue: str) -> str:
    """Return a task's kind, or an empty string if it adds nothing to its title and queue."""
    first_word = title.partition(" ")[0].removesuffix(":")
    return "" if kind.casefold() in (DEFAULT_KIND, queue.casefold(), first_word.casefold()) else kind
