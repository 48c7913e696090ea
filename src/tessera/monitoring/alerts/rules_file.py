"""Parse and validate the TOML file that says which alerts go to which channels, such as webhooks, and when.

Errors include the line number, but never a secret or a URL.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Annotated, Any, Final, Literal, TypeVar
from urllib.parse import urlsplit
from zoneinfo import ZoneInfo, available_timezones

import msgspec
from msgspec import Meta, Struct

from tessera.core.documents.decoding_errors import expected, nearest
from tessera.core.documents.toml_documents import parse_toml, with_line_feeds
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.system.install_hints import how_to_install
from tessera.core.text.text_decoding import NotText, read
from tessera.core.time_parsing import DURATIONS, seconds

ALERT_RULES_BYTES_MAX: Final = 64 << 10  # the alert rules file
ALERT_SECONDS_MAX: Final = 366 * 86_400  # the longest delay before an alert, and between its reminders
About = Literal["question", "dead", "stalled", "key"]
QUESTION = "question"
DEAD = "dead"
STALLED = "stalled"
KEY = "key"
NEVER: Final = "never"
SECRET_PREFIX: Final = "whsec_"  # noqa: S105 - as defined by Standard Webhooks
_SECRET_BYTES_MIN: Final = 24
_SECRET_COMMAND: Final = f'echo "{SECRET_PREFIX}$(openssl rand -base64 32)"'
_NAME: Final = re.compile(r"[\w .-]{1,40}")  # other values may be secrets, so errors omit them
_DEFAULT_REPEAT: Final[dict[str, str]] = {QUESTION: "1h", DEAD: "1d", STALLED: "1h", KEY: "1d"}
# Default delay before the first message. Tasks that die of one cause within it share a message.
_DEFAULT_AFTER: Final[dict[str, str]] = {QUESTION: "0s", DEAD: "10s", STALLED: "15m", KEY: "0s"}
Text = Annotated[str, Meta(min_length=1)]
KeyPath = tuple[str | int, ...]  # location of a value in the TOML document
Schema = TypeVar("Schema", bound=Struct)
_HOURS: Final = re.compile(r"([01]?\d|2[0-4]):([0-5]\d)\s*-\s*([01]?\d|2[0-4]):([0-5]\d)", re.ASCII)
_DAY_MINUTES: Final = 24 * 60
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class Channel(Struct, frozen=True):
    """A destination for alerts: either a signed webhook or an Apprise URL."""

    name: str
    webhook: str | None = None
    secrets: tuple[bytes, ...] = ()  # several while one is being rotated
    apprise: str | None = None

    def __repr__(self) -> str:
        return f"Channel({self.name!r})"  # the URL may be a secret too

    @property
    def shown(self) -> str:
        """A description of the destination that contains no secrets."""
        if self.webhook is None:
            return str(self.apprise).partition(":")[0]
        parts = urlsplit(self.webhook)
        return f"webhook to {parts.hostname}" + (f":{parts.port}" if parts.port else "")


@dataclass(frozen=True, slots=True)
class DailyHours:
    """A daily time range, which may span midnight."""

    begin: int  # minutes after midnight
    end: int
    zone: ZoneInfo

    def __str__(self) -> str:
        begin, end = (f"{minutes // 60:02}:{minutes % 60:02}" for minutes in (self.begin, self.end))
        return f"{begin}-{end} {self.zone.key}"

    def contains(self, instant_us: int) -> bool:
        """Return True if a time, in microseconds since 1970, is within the range."""
        local = (_EPOCH + timedelta(microseconds=instant_us)).astimezone(self.zone)
        minute = local.hour * 60 + local.minute
        if self.begin < self.end:
            return self.begin <= minute < self.end
        return minute >= self.begin or minute < self.end


class Rule(Struct, frozen=True):
    """A rule that specifies which alerts go to which channels, and when."""

    about: About
    queues: tuple[str, ...]
    channels: tuple[str, ...]
    repeat_us: int | None  # None means no reminders
    after_us: int  # delay before the first message
    quiet: DailyHours | None

    def covers(self, about: str, queue: str) -> bool:
        """Return True if the rule applies to this type of alert in this queue."""
        return self.about == about and any(fnmatchcase(queue, pattern) for pattern in self.queues)


class Rules(Struct, frozen=True):
    """A parsed rules file."""

    file: str
    channels: dict[str, Channel]
    rules: tuple[Rule, ...]
    web_url: str | None  # base URL for links to the web UI

    def covers(self, about: str, queue: str) -> bool:
        """Return True if any rule applies to this type of alert in this queue."""
        return any(rule.covers(about, queue) for rule in self.rules)

    def rule_for(self, channel: str, about: str, queues: tuple[str, ...]) -> Rule | None:
        """Return the first rule that matches the channel, the alert type and any of the queues, if any."""
        return next(
            (
                rule
                for rule in self.rules
                if channel in rule.channels and any(rule.covers(about, queue) for queue in queues or ("",))
            ),
            None,
        )


class _Channel(Struct, frozen=True, forbid_unknown_fields=True):
    """The schema of a `[channels.NAME]` table."""

    webhook: Text | None = None
    secret: Text | Annotated[tuple[Text, ...], Meta(min_length=1)] | None = None
    apprise: Text | None = None


class _Rule(Struct, frozen=True, forbid_unknown_fields=True):
    """The schema of a `[[rules]]` table."""

    when: About
    tell: Annotated[tuple[Text, ...], Meta(min_length=1)]
    queues: Annotated[tuple[Text, ...], Meta(min_length=1)] = ("*",)
    repeat: Text | None = None
    after: Text | None = None
    quiet: Text | None = None


class _File(Struct, frozen=True, forbid_unknown_fields=True):
    """The top-level schema of the rules file.

    Each channel and each rule is validated separately, so that an error can say which one is invalid.
    """

    rules: list[dict[str, Any]] = []
    channels: dict[str, dict[str, Any]] = {}
    time_zone: Text | None = None
    quiet: Text | None = None
    pages: Text | None = None


class _RulesError(Exception):
    """A validation error, with the location of the invalid value."""

    def __init__(self, path: KeyPath, message: str) -> None:
        super().__init__(message)
        self.path = path


def read_rules(file: str) -> Rules:
    """Read and validate a rules file.

    Raises `InvalidRequest` if the file is unreadable or invalid. The message includes the line number and a
    fix, but never a secret or a URL.
    """
    try:
        with Path(file).open("rb") as opened:
            text = read(opened, ALERT_RULES_BYTES_MAX)
    except OSError as error:
        raise InvalidRequest(f"cannot read {file}: {error.strerror}") from error
    except NotText as error:
        raise InvalidRequest(f"{file}: {error}") from error
    try:
        document = parse_toml(text)
    except ValueError as error:
        raise InvalidRequest(f"{file} is not valid TOML: {error}. Strings must be in quotes") from error
    try:
        return _rules(file, document)
    except _RulesError as error:
        line = _line_of(text, error.path)
        raise InvalidRequest(f"{file}, line {line}: {error}") from error


def _rules(file: str, document: dict[str, Any]) -> Rules:
    if isinstance(document.get("rules"), dict):
        raise _RulesError(("rules",), "start each rule with [[rules]], in double brackets")
    if not isinstance(document.get("channels", {}), dict):
        raise _RulesError(("channels",), "each channel needs its own [channels.NAME] table")
    for name, fields in document.get("channels", {}).items():
        if not isinstance(fields, dict):
            raise _RulesError(("channels", name), "each channel needs its own [channels.NAME] table")
    parsed = _converted(document, _File, path=())
    if not parsed.rules:
        raise _RulesError(
            (), 'no rules are defined: add a [[rules]] table, such as when = "dead" and tell = ["CHANNEL"]'
        )
    if not parsed.channels:
        raise _RulesError(
            (), "no channels are defined: add a [channels.NAME] table with `webhook` or `apprise`"
        )
    zone = None if parsed.time_zone is None else _checked(("time_zone",), time_zone, parsed.time_zone)

    def quiet(path: KeyPath, text: str | None) -> DailyHours | None:
        if text is None or text == NEVER:
            return None
        if zone is None:
            raise _RulesError(
                path, 'quiet hours need a time zone: start the file with a line such as time_zone = "UTC"'
            )
        return _checked(path, lambda hours: daily_hours(hours, zone), text)

    channels = {name: _channel(name, fields) for name, fields in parsed.channels.items()}
    default_quiet = quiet(("quiet",), parsed.quiet)
    rules = []
    for index, fields in enumerate(parsed.rules):
        at: KeyPath = ("rules", index)
        rule = _converted(fields, _Rule, at)
        for number, name in enumerate(rule.tell):
            if name not in channels:
                closest = nearest(name, list(channels))
                hint = f"did you mean {closest!r}?" if closest else f"use one of {', '.join(channels)}"
                label = repr(name) if _NAME.fullmatch(name) else f"number {number + 1}"
                raise _RulesError((*at, "tell"), f"channel {label} is not defined: {hint}")
        if rule.when == KEY and "queues" in fields:
            raise _RulesError((*at, "queues"), "a rule for keys covers the whole store: remove `queues`")
        repeat = rule.repeat or _DEFAULT_REPEAT[rule.when]
        after = rule.after or _DEFAULT_AFTER[rule.when]
        rules.append(
            Rule(
                about=rule.when,
                queues=rule.queues,
                channels=rule.tell,
                repeat_us=None if repeat == NEVER else _duration((*at, "repeat"), repeat, seconds_min=1),
                after_us=_duration((*at, "after"), after, seconds_min=1 if rule.when == STALLED else 0),
                quiet=default_quiet if rule.quiet is None else quiet((*at, "quiet"), rule.quiet),
            )
        )
    if parsed.pages is not None:
        _check_url(("pages",), parsed.pages)
    return Rules(file, channels, tuple(rules), parsed.pages and parsed.pages.rstrip("/"))


def _channel(name: str, fields: dict[str, Any]) -> Channel:
    path: KeyPath = ("channels", name)
    channel = _converted(fields, _Channel, path)
    if (channel.webhook is None) == (channel.apprise is None):
        raise _RulesError(path, "a channel needs exactly one of `webhook` and `apprise`")
    if channel.apprise is not None:
        if "://" not in channel.apprise:
            raise _RulesError((*path, "apprise"), "expected an Apprise URL, such as mailto://… or slack://…")
        if channel.secret is not None:
            raise _RulesError((*path, "secret"), "`secret` only applies to webhooks: remove it")
        return Channel(name, apprise=channel.apprise)
    assert channel.webhook is not None
    _check_url((*path, "webhook"), channel.webhook)
    if channel.secret is None:
        raise _RulesError(path, f"a webhook needs a `secret`. Generate one with {_SECRET_COMMAND}")
    texts = (channel.secret,) if isinstance(channel.secret, str) else channel.secret
    secrets = tuple(_secret((*path, "secret"), text) for text in texts)
    return Channel(name, webhook=channel.webhook, secrets=secrets)


def _secret(path: KeyPath, text: str) -> bytes:
    """Decode a Standard Webhooks secret into its signing key."""
    try:
        key = base64.b64decode(text.removeprefix(SECRET_PREFIX), validate=True)
    except ValueError:
        key = b""
    if not text.startswith(SECRET_PREFIX) or len(key) < _SECRET_BYTES_MIN:
        raise _RulesError(
            path,
            f"invalid secret: expected {SECRET_PREFIX} and at least {_SECRET_BYTES_MIN} random bytes in "
            f"base64. Generate one with {_SECRET_COMMAND}",
        )
    return key


def _check_url(path: KeyPath, text: str) -> None:
    try:
        parts = urlsplit(text)
        usable = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:  # a non-numeric port or an unclosed bracket
        usable = False
    if not usable:
        raise _RulesError(path, "invalid URL: expected https://HOST/PATH")


def _duration(path: KeyPath, text: str, seconds_min: int) -> int:
    try:
        value = seconds(text)
    except ValueError:
        value = -1.0
    if not seconds_min <= value <= ALERT_SECONDS_MAX:
        minimum = " (minimum: 1s)" if seconds_min else ""
        alternative = f", or {NEVER}" if path[-1] == "repeat" else ""
        raise _RulesError(path, f"invalid duration{minimum}: use {DURATIONS}{alternative}")
    return int(value * SECOND_US)


def _checked(path: KeyPath, check: Any, text: str) -> Any:
    try:
        return check(text)
    except ValueError as error:
        raise _RulesError(path, str(error)) from error


def _converted(fields: dict[str, Any], model: type[Schema], path: KeyPath) -> Schema:
    try:
        return msgspec.convert(fields, model)
    except msgspec.ValidationError as error:
        message, subpath = expected(error, model)
        unknown = next((name for name in fields if not subpath and repr(name) in message), None)
        inside = [unknown] if unknown else list(_steps(subpath))
        raise _RulesError((*path, *inside), message) from error


def _steps(path: str) -> Iterator[str | int]:
    """Split a path from a validation error, such as `rules[0].when`, into keys and indexes.

    A validation error shows a dictionary key as `[...]`. The key is unknown, so splitting stops there.
    """
    for part in path.replace("[", ".[").split("."):
        if part.startswith("["):
            if not part[1:-1].isdigit():
                return
            yield int(part[1:-1])
        elif part:
            yield part


def _line_of(text: str, path: KeyPath) -> int:
    """Return the number of the line on which the TOML value at `path` starts.

    The TOML parser does not report the positions of values. So this parses the first line, then the first two
    lines, and so on, until `path` appears. For a multi-line value, the result is its first line.
    """
    lines = with_line_feeds(text).removesuffix("\n").split("\n")
    if not path:  # something is missing, so point at the end
        return max(1, len(lines))
    start = 0
    for end in range(1, len(lines) + 1):
        try:
            part = parse_toml("\n".join(lines[:end]))
        except ValueError:
            continue  # inside a multi-line value
        if _has(part, path):
            break
        start = end
    else:
        start = 0
    while start < len(lines) - 1 and (not lines[start].strip() or lines[start].lstrip().startswith("#")):
        start += 1
    return start + 1


def _has(value: Any, path: KeyPath) -> bool:
    for step in path:
        try:
            value = value[step]
        except (KeyError, IndexError, TypeError):
            return False
    return True


def daily_hours(text: str, zone: ZoneInfo) -> DailyHours:
    """Parse a range such as `22:00-07:00`. Raise `ValueError` if it is invalid."""
    match = _HOURS.fullmatch(text.strip())
    if match is None:
        raise ValueError("invalid quiet hours: expected a time range, such as 22:00-07:00")
    begin = int(match[1]) * 60 + int(match[2])
    end = int(match[3]) * 60 + int(match[4])
    if max(begin, end) > _DAY_MINUTES or begin % _DAY_MINUTES == end % _DAY_MINUTES:
        raise ValueError("quiet hours need two different times, each between 00:00 and 24:00")
    return DailyHours(begin % _DAY_MINUTES, end % _DAY_MINUTES, zone)


def time_zone(name: str) -> ZoneInfo:
    """Return the time zone with an IANA name. Raise `ValueError` if it is unknown."""
    known = available_timezones()
    if name in known:
        return ZoneInfo(name)
    if not known:
        raise ValueError(f"no time zone database is installed: {how_to_install('tzdata')}")
    raise ValueError("unknown time zone: expected an IANA name, such as Europe/Berlin or UTC")
