"""The file that says who is told of what: read, checked, and refused with the line that is wrong."""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Annotated, Any, Final, Literal, TypeVar
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta, Struct

from tessera.alerts.quiet_hours import DailyHours, daily_hours, time_zone
from tessera.core.decoding_errors import expected, nearest
from tessera.core.errors import InvalidRequest
from tessera.core.limits import ALERT_RULES_BYTES_MAX, ALERT_SECONDS_MAX, SECOND_US
from tessera.core.text_decoding import NotText, read
from tessera.core.toml_documents import parse_toml, with_line_feeds
from tessera.core.typed_times import DURATIONS, seconds

About = Literal["question", "dead", "stalled"]
QUESTION, DEAD, STALLED = "question", "dead", "stalled"
NEVER: Final = "never"
SECRET_PREFIX: Final = "whsec_"  # noqa: S105 - how a secret begins, by the Standard Webhooks
_SECRET_BYTES_MIN: Final = 24
_HOW_TO_MAKE_A_SECRET: Final = f'echo "{SECRET_PREFIX}$(openssl rand -base64 32)"'
_NAME: Final = re.compile(r"[\w .-]{1,40}")  # what else stands for a channel may be an address, or a secret
_REPEATS: Final[dict[str, str]] = {QUESTION: "1h", DEAD: "1d", STALLED: "1h"}
# How long a thing lasts before it is told. Tasks that die of one cause within these seconds are one message.
_AFTER: Final[dict[str, str]] = {QUESTION: "0s", DEAD: "10s", STALLED: "15m"}

Text = Annotated[str, Meta(min_length=1)]
Path_ = tuple[str | int, ...]  # of a value in the file
Written = TypeVar("Written", bound=Struct)


class Channel(Struct, frozen=True):
    """Where messages go: to a program by a signed webhook, or to people by a URL of Apprise."""

    name: str
    webhook: str | None = None
    secrets: tuple[bytes, ...] = ()  # several while one is being rotated
    apprise: str | None = None

    def __repr__(self) -> str:
        return f"Channel({self.name!r})"  # an address may be a secret, too

    @property
    def shown(self) -> str:
        """Where it leads, without what nobody else may know."""
        if self.webhook is None:
            return str(self.apprise).partition(":")[0]
        parts = urlsplit(self.webhook)
        return f"webhook to {parts.hostname}" + (f":{parts.port}" if parts.port else "")


class Rule(Struct, frozen=True):
    """What is told to whom, and how often."""

    about: About
    queues: tuple[str, ...]
    channels: tuple[str, ...]
    repeat_us: int | None  # None: told once
    after_us: int  # how long a thing lasts before it is told
    quiet: DailyHours | None

    def covers(self, about: str, queue: str) -> bool:
        """Whether it is about such a thing in that queue."""
        return self.about == about and any(fnmatchcase(queue, pattern) for pattern in self.queues)


class Rules(Struct, frozen=True):
    """A whole file."""

    file: str
    channels: dict[str, Channel]
    rules: tuple[Rule, ...]
    pages: str | None  # the URL under which people reach the service's pages

    def covers(self, about: str, queue: str) -> bool:
        """Whether anybody is told of such a thing in that queue."""
        return any(rule.covers(about, queue) for rule in self.rules)

    def rule_for(self, channel: str, about: str, queues: tuple[str, ...]) -> Rule | None:
        """The rule by which a channel is told of a thing: the first that fits."""
        return next(
            (
                rule
                for rule in self.rules
                if channel in rule.channels and any(rule.covers(about, queue) for queue in queues)
            ),
            None,
        )


class _Channel(Struct, frozen=True, forbid_unknown_fields=True):
    """A channel as it is written."""

    webhook: Text | None = None
    secret: Text | Annotated[tuple[Text, ...], Meta(min_length=1)] | None = None
    apprise: Text | None = None


class _Rule(Struct, frozen=True, forbid_unknown_fields=True):
    """A rule as it is written."""

    when: About
    tell: Annotated[tuple[Text, ...], Meta(min_length=1)]
    queues: Annotated[tuple[Text, ...], Meta(min_length=1)] = ("*",)
    repeat: Text | None = None
    after: Text | None = None
    quiet: Text | None = None


class _File(Struct, frozen=True, forbid_unknown_fields=True):
    """The file as it is written. Its channels and rules are read one by one."""

    rules: list[dict[str, Any]] = []
    channels: dict[str, dict[str, Any]] = {}
    time_zone: Text | None = None
    quiet: Text | None = None
    pages: Text | None = None


class _Wrong(Exception):
    """Something in the file is not as it must be: where, and what to write instead."""

    def __init__(self, path: Path_, says: str) -> None:
        super().__init__(says)
        self.path = path


def read_rules(file: str) -> Rules:
    """The rules of a file. Refuses one that is not there, or that says what makes no sense, with
    `invalid_request`: it names the line and what to write instead, and repeats no secret and no address.
    """
    try:
        with Path(file).open("rb") as opened:
            text = read(opened, ALERT_RULES_BYTES_MAX)
    except OSError as error:
        raise InvalidRequest(f"{file} cannot be read: {error.strerror}") from error
    except NotText as error:
        raise InvalidRequest(f"{file}: {error}") from error
    try:
        written = parse_toml(text)
    except ValueError as error:
        raise InvalidRequest(f"{file} is no TOML: {error}. A text stands in quotes") from error
    try:
        return _rules(file, written)
    except _Wrong as wrong:
        line = _line_of(text, wrong.path)
        raise InvalidRequest(f"{file}, line {line}: {wrong}") from wrong


def _rules(file: str, written: dict[str, Any]) -> Rules:
    if isinstance(written.get("rules"), dict):
        raise _Wrong(("rules",), "write [[rules]], in two pairs of brackets, above each rule")
    if not isinstance(written.get("channels", {}), dict):
        raise _Wrong(("channels",), "write [channels.NAME], with a name of yours, above each channel")
    for name, fields in written.get("channels", {}).items():
        if not isinstance(fields, dict):
            raise _Wrong(
                ("channels", name), "write [channels.NAME], with a name of yours, above each channel"
            )
    whole = _converted(written, _File, ())
    if not whole.rules:
        raise _Wrong((), "there is no rule: write [[rules]], and below it when and tell")
    if not whole.channels:
        raise _Wrong((), "there is no channel: write [channels.NAME], and below it webhook or apprise")
    zone = None if whole.time_zone is None else _checked(("time_zone",), time_zone, whole.time_zone)

    def quiet(path: Path_, text: str | None) -> DailyHours | None:
        if text is None or text == NEVER:
            return None
        if zone is None:
            raise _Wrong(path, 'whose hours are these? Write time_zone = "Europe/Berlin" on top, or "UTC"')
        return _checked(path, lambda hours: daily_hours(hours, zone), text)

    channels = {name: _channel(name, fields) for name, fields in whole.channels.items()}
    always = quiet(("quiet",), whole.quiet)
    rules = []
    for place, fields in enumerate(whole.rules):
        at: Path_ = ("rules", place)
        rule = _converted(fields, _Rule, at)
        for number, name in enumerate(rule.tell):
            if name not in channels:
                meant = nearest(name, list(channels)) or ", ".join(channels)
                said = f"{name!r}" if _NAME.fullmatch(name) else f"number {number + 1}"
                raise _Wrong((*at, "tell"), f"{said} is no channel of this file: {meant} is")
        repeat, after = rule.repeat or _REPEATS[rule.when], rule.after or _AFTER[rule.when]
        rules.append(
            Rule(
                about=rule.when,
                queues=rule.queues,
                channels=rule.tell,
                repeat_us=None if repeat == NEVER else _duration((*at, "repeat"), repeat, 1),
                after_us=_duration((*at, "after"), after, 0 if rule.when != STALLED else 1),
                quiet=always if rule.quiet is None else quiet((*at, "quiet"), rule.quiet),
            )
        )
    if whole.pages is not None:
        _url(("pages",), whole.pages)
    return Rules(file, channels, tuple(rules), whole.pages and whole.pages.rstrip("/"))


def _channel(name: str, fields: dict[str, Any]) -> Channel:
    path: Path_ = ("channels", name)
    channel = _converted(fields, _Channel, path)
    if (channel.webhook is None) == (channel.apprise is None):
        raise _Wrong(path, "a channel has either webhook and secret, or apprise")
    if channel.apprise is not None:
        if "://" not in channel.apprise:
            raise _Wrong((*path, "apprise"), "write a URL of Apprise, such as mailto://… or slack://…")
        if channel.secret is not None:
            raise _Wrong((*path, "secret"), "a secret belongs to a webhook: leave it out here")
        return Channel(name, apprise=channel.apprise)
    assert channel.webhook is not None
    _url((*path, "webhook"), channel.webhook)
    if channel.secret is None:
        raise _Wrong(path, f"a webhook is signed: add a secret. Make one with {_HOW_TO_MAKE_A_SECRET}")
    texts = (channel.secret,) if isinstance(channel.secret, str) else channel.secret
    secrets = tuple(_secret((*path, "secret"), text) for text in texts)
    return Channel(name, webhook=channel.webhook, secrets=secrets)


def _secret(path: Path_, text: str) -> bytes:
    """The key that a secret of the Standard Webhooks stands for."""
    try:
        key = base64.b64decode(text.removeprefix(SECRET_PREFIX), validate=True)
    except (binascii.Error, ValueError):
        key = b""
    if not text.startswith(SECRET_PREFIX) or len(key) < _SECRET_BYTES_MIN:
        raise _Wrong(
            path,
            f"no secret: it is {SECRET_PREFIX} and at least {_SECRET_BYTES_MIN} random bytes in base64. Make "
            f"one with {_HOW_TO_MAKE_A_SECRET}",
        )
    return key


def _url(path: Path_, text: str) -> None:
    try:
        parts = urlsplit(text)
        usable = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:  # a port that is no number, a bracket that is not closed
        usable = False
    if not usable:
        raise _Wrong(path, "no URL of a service: write https://HOST/PATH")


def _duration(path: Path_, text: str, seconds_min: int) -> int:
    try:
        found = seconds(text)
    except ValueError:
        found = -1.0
    if not seconds_min <= found <= ALERT_SECONDS_MAX:
        least = " of a second or more" if seconds_min else ""
        or_else = f", or {NEVER}" if path[-1] == "repeat" else ""
        raise _Wrong(path, f"no duration{least}: write {DURATIONS}{or_else}")
    return int(found * SECOND_US)


def _checked(path: Path_, check: Any, text: str) -> Any:
    try:
        return check(text)
    except ValueError as error:
        raise _Wrong(path, str(error)) from error


def _converted(fields: dict[str, Any], model: type[Written], path: Path_) -> Written:
    try:
        return msgspec.convert(fields, model)
    except msgspec.ValidationError as error:
        says, below = expected(error, model)
        unknown = next((name for name in fields if not below and repr(name) in says), None)
        inside = [unknown] if unknown else list(_steps(below))
        raise _Wrong((*path, *inside), says) from error


def _steps(path: str) -> Iterator[str | int]:
    """A decoder's path, such as `rules[0].when`, as the steps that lead there. Its end may be unknown."""
    for part in path.replace("[", ".[").split("."):
        if part.startswith("["):
            if not part[1:-1].isdigit():
                return
            yield int(part[1:-1])
        elif part:
            yield part


def _line_of(text: str, path: Path_) -> int:
    """The line on which the value of a path begins: the first behind the longest beginning of the text that
    is whole and does not have it. So a path is found however TOML lets it be written.
    """
    lines = with_line_feeds(text).removesuffix("\n").split("\n")
    if not path:  # something is missing: it may stand at the end
        return max(1, len(lines))
    begins = 0
    for end in range(1, len(lines) + 1):
        try:
            part = parse_toml("\n".join(lines[:end]))
        except ValueError:
            continue  # a value that goes on
        if _has(part, path):
            break
        begins = end
    else:
        begins = 0
    while begins < len(lines) - 1 and (not lines[begins].strip() or lines[begins].lstrip().startswith("#")):
        begins += 1
    return begins + 1


def _has(value: Any, path: Path_) -> bool:
    for step in path:
        try:
            value = value[step]
        except (KeyError, IndexError, TypeError):
            return False
    return True
