"""Recognize an agent program's errors that are no fault of its task: limits, outages, logins and balances.

An *agent program* is a tool such as Claude Code or Codex, and its *provider* is the service behind the model.
`_KNOWN` has every code and wording, and `tests/system/agents/test_account_errors.py` checks it against the
real programs. Pass in only what a program reports as its own error, because an agent may quote anything.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final, Literal, NamedTuple
from zoneinfo import ZoneInfo

from tessera.core.limits import SECOND_US
from tessera.core.text.safe_text import strip_escapes

MESSAGE_CHARS_MAX: Final = 600
Kind = Literal["limit", "outage", "credit", "login"]


class _Known(NamedTuple):
    kind: Kind
    codes: tuple[str, ...]  # patterns for the programs' error codes, and for HTTP statuses
    wordings: tuple[str, ...]  # patterns for the beginning of a message
    remedy: str = ""  # if waiting does not help


_STATUS: Final = (
    r"(\[?API Error: (Request rejected \()?|unexpected status |exceeded retry limit, last status: )"
)
_KNOWN: Final = (
    _Known(
        "login",
        (),
        (
            "(API Error: |(Unable to|Cannot) connect to API|Connection failed: |stream disconnected before)"
            ".{0,300}(self.signed cert|SSL (cert|error)|certificate (verif|has expired|required)"
            "|(peer|first|issuer) certificate|UNABLE_TO_(VERIFY|GET_ISSUER)|CERT_[A-Z])",
        ),
        "{program} cannot connect to its provider, because of a TLS certificate. Check that its settings name"
        " your company's certificate authority and any client certificate, and that it can read those files.",
    ),
    _Known(
        "login",
        (),
        ("Missing environment variable: `",),
        "{program} has no key, because the variable that `env_key` names in its config.toml is not set."
        " Export that variable, and start {starter} again.",
    ),
    _Known(
        "login",
        (),
        ("Your apiKeyHelper script is failing",),
        "{program} has no key, because the `apiKeyHelper` command in its settings fails."
        " Check that the command works, and that it can read what it needs.",
    ),
    _Known(
        "login",
        (
            *("401", "authentication_failed", "oauth_org_not_allowed", "cloud_credential_error"),
            "account_on_hold",
            "verification_required",
            "unauthorized",
            "provider.auth",
            "ProviderAuthError",
        ),
        (
            rf"{_STATUS}401\b",
            r"API Error: 403\b",
            "[\\w ]{0,40}\u00b7 Please run /login",
            "Failed to authenticate[.:] ",
            *("Invalid API key \u00b7", "Incorrect API key", "Your access token could not be refreshed"),
            "workspace routing (discovery unauthorized|requires a ChatGPT account)",
        ),
        "{program} is not logged in, or its provider rejects its key. Start `{program}` by hand, and log in."
        " If it gets its key from an environment variable, export a valid key, and start {starter} again.",
    ),
    _Known(
        "credit",
        ("402", "billing_error"),
        (
            *(rf"{_STATUS}402\b", "(Your )?credit balance is too low", r"Quota exceeded\. Check your plan"),
            "You exceeded your current quota",
            "API Error: 400 You have reached your specified .{0,20}usage",
            *("Your (org|workspace) is out of (usage|credits)", "You hit your spend cap"),
            *("Your seat type doesn.t include", "Your usage allocation has been disabled"),
            *("Your group.s usage limit is set to", r"\w{1,20} [\d.]{1,5} requires usage credits"),
            "To use Codex with your ChatGPT plan, upgrade",
        ),
        "The account of {program} has no credit left. Add credit or raise its spending limit at the provider,"
        " or log in to another account.",
    ),
    _Known(
        "limit",
        ("429", "rate_limit", "(usage|rate)_?limit_?exceeded", r"provider\.(quota|[a-z-]+-limit)"),
        (
            *(rf"{_STATUS}429\b", "API Error: .{0,20}rate.?limit", "(429 )?Too Many Requests"),
            *("You(.ve| have) (hit|reached) your .{0,40}(limit|budget|cap)", "You.re out of (extra )?usage"),
            *("(Claude (AI )?|The )?usage limit (has been )?reached", "Rate limit(ed| reached| exceeded)"),
            "This request would exceed .{0,40}rate limit",
        ),
    ),
    _Known(
        "outage",
        (
            *(r"408|5\d\d", "overloaded", "server_error", "server_?overloaded", "internal_?server_?error"),
            *(r"\w+connection_?failed", "response_?stream_?disconnected", "retryable"),
            r"provider\.(internal|connect|timeout|transport)",
        ),
        (
            rf"{_STATUS}(408|5\d\d)\b",
            "API Error: (Repeated 529|Overloaded|Server error|Connection |Unable to connect|Can.t reach)",
            "API Error: (Your computer went to sleep|(Part of t|T)he response (st|never))",
            *("(API Error: )?Request timed out", "Connection failed: error sending", "Cannot connect to API"),
            "stream disconnected before completion(?!: Incomplete response)",
            "Selected model is at capacity",
            *("We.re currently experiencing high demand", "Policy-restricted capacity is unavailable"),
            *("workspace routing discovery (failed|timed out)", r"Codex can.t reach chatgpt\.com"),
        ),
    ),
)
_PREFIX: Final = re.compile(r"\A((Internal error|ERROR|Error): )+")
_ONE_MODEL: Final = re.compile(
    r"You.ve (hit|reached) your ([A-Z][a-z]+( [\d.]+)? limit|usage limit for )|\S+ [\d.]+ requires usage"
    r"|(rate limit exceeded: )?Rate limit reached for (?!requests)"
)
_ONE_MODEL_CODE: Final = "provider.model-budget-limit"
_SUBSCRIPTION: Final = re.compile(
    "You.ve hit your (usage limit|.{0,20}limit \u00b7 resets)|Claude (AI )?usage limit reached"
)
_AMBIGUOUS: Final = re.compile(
    r"Failed to authenticate(?![.:] (API Error|OAuth))|Request timed out|Cannot connect to API"
    r"|Incorrect API key|Missing environment variable|(API Error: |unexpected status )40[1-3]",
    re.I,
)
# Wordings of a missing login or credit that no other program uses, by the program's name.
_SIGNATURES: Final = {
    "claude": re.compile(
        "[\\w ]{0,40}\u00b7 Please run /login|Invalid API key \u00b7 |Your apiKeyHelper script is failing"
        r"|Failed to authenticate[.:] (API Error|OAuth)|Credit balance is too low\Z"
    ),
    "codex": re.compile(
        r"unexpected status 40[12] .*, url: http\S+/responses|Missing environment variable: `\w+`\."
        r"|Your access token could not be refreshed.* (log out and )?sign in again"
        r"|Quota exceeded\. Check your plan and billing details",
        re.S,
    ),
}
# The body of a response can spread Codex's error over several lines, and its count of tokens follows.
_CODEX_ERROR: Final = re.compile(r"ERROR: [^\n]*(\n.*, url: http[^\n]*)?(?=(\ntokens used\n[^\n]+)?\Z)", re.S)


# Reset times, as messages state them.
UNKNOWN_RESET_SECONDS: Final = 600.0  # the pause if the message has no reset time
_LONGEST_LIMIT: Final = timedelta(days=8)  # a weekly limit, and a day for time zones
_SHORTEST_LIMIT: Final = timedelta(seconds=1)
_JUST_PASSED: Final = timedelta(minutes=5)  # a reset time is rounded down, and clocks differ
_UNIX_TIME: Final = re.compile(r"\|(\d{10})\b")
_DELAY_PART: Final = re.compile(
    r"(\d{1,9}(?:\.\d+)?) ?(ms|milli(?=sec)|[dhms])(?:ays?|ours?|rs?|in(?:ute)?s?|s?ec(?:ond)?s?)?(?![a-z])",
    re.IGNORECASE,
)
_DELAY: Final = re.compile(
    rf"(?:try again|retry|resets?) (?:in|after) ((?:{_DELAY_PART.pattern}[ ,]*(?:and )?)+)", re.IGNORECASE
)
_UNIT_SECONDS: Final = {"d": 86_400, "h": 3_600, "m": 60, "s": 1, "ms": 0.001, "milli": 0.001}
_CLOCK_TIME: Final = re.compile(
    r"(?:resets?|try again)(?: at| on)?\s+(?:(?P<month>[A-Z][a-z]{2})[a-z]* (?P<day>\d{1,2})(?:st|nd|rd|th)?"
    r"(?:,? (?P<year>\d{4}))?(?:,| at)*\s+)?(?P<hour>\d{1,2})(?::(?P<minute>\d\d))?\s?(?P<half>[ap]m)?"
    r"(?:\s\((?P<zone>[A-Za-z_+\-/0-9]+)\))?",
    re.IGNORECASE,
)
_UNIX_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")


class Signal(NamedTuple):
    """What an agent program reports about an error, apart from its message."""

    code: str = ""  # its name for the error, or the provider's HTTP status
    resets_at: float | None = None  # of a limit, in seconds since the Unix epoch
    is_for_model: bool = False  # the account's other models are not limited


NO_SIGNAL: Final = Signal()


class AccountError(NamedTuple):
    """An error of an agent program's account or provider."""

    kind: Kind
    message: str
    remedy: str  # empty if waiting helps; see `advice`
    resets_at: float | None
    is_for_model: bool

    @property
    def is_subscription_limit(self) -> bool:
        """True if the message has the very words of a plan of Claude Code or Codex, and a reset time."""
        return bool(_SUBSCRIPTION.match(self.message)) and _names_reset_time(self.message)

    @property
    def program(self) -> str | None:
        """The agent program whose very words report a missing login or credit, if the message has those."""
        return next((name for name, words in _SIGNATURES.items() if words.match(self.message)), None)

    @property
    def is_ambiguous(self) -> bool:
        """True if any program could have printed the message, about any service."""
        return bool(_AMBIGUOUS.match(self.message))

    def reset_us(self, now_us: int) -> int | None:
        """Return when a limit ends, in microseconds since the epoch, if the program gave a plausible time."""
        if self.kind != "limit":
            return None
        if self.resets_at and 0 < self.resets_at - now_us / SECOND_US <= _LONGEST_LIMIT.total_seconds():
            return round(self.resets_at * SECOND_US)
        return reset_of(self.message, now_us)

    def advice(self, program: str, starter: str = "the worker") -> str:
        """Return the remedy and the program's message. `starter` is what passes on its environment."""
        return f"{self.remedy.format(program=program, starter=starter)}\nIts error: {self.message}"


class ProgramError(Exception):
    """An agent program failed. `account_error` is set if its account or its provider is the cause."""

    def __init__(self, message: str, account_error: AccountError | None = None) -> None:
        super().__init__(message)
        self.account_error = account_error


def diagnose(message: str, signal: Signal = NO_SIGNAL) -> AccountError | None:
    """Classify an agent program's error. Return None if the task may have caused it.

    The code decides, unless the wording asks for a person: Codex and opencode have one code for both a usage
    limit and an empty balance.
    """
    message = _PREFIX.sub("", strip_escapes(message).strip())[:MESSAGE_CHARS_MAX]
    by_wording = next((entry for entry in _KNOWN if re.match("|".join(entry.wordings), message, re.I)), None)
    needs_person = by_wording and by_wording.remedy
    known = by_wording if needs_person else (_with_code(signal.code) or by_wording)
    if known is None:
        return None
    is_for_model = signal.is_for_model or signal.code == _ONE_MODEL_CODE or bool(_ONE_MODEL.match(message))
    if known.kind == "credit" and _names_reset_time(message):
        return AccountError("limit", message, "", signal.resets_at, is_for_model)
    return AccountError(known.kind, message, known.remedy, signal.resets_at, is_for_model)


def diagnose_output(stdout: str, stderr: str, prompt: str = "") -> AccountError | None:
    """Classify the error with which a failed command's output ends. A line of `prompt` is only an echo."""
    _, marker, last = f"\n{stderr.strip()}".rpartition("\nERROR: ")
    if codex := _CODEX_ERROR.match(marker.lstrip() + last):
        endings = [codex[0]]
    else:
        endings = [text.strip().rpartition("\n")[2] for text in (stdout, stderr)]
    echoes = {line.strip() for line in prompt.splitlines()}
    return next(filter(None, (diagnose(ending) for ending in endings if ending.strip() not in echoes)), None)


def code_of(reported: object) -> str:
    """Return a program's error code as text. Codex reports some as `{name: {"http_status_code": status}}`."""
    for name, details in reported.items() if isinstance(reported, dict) else ():
        statuses = details.values() if isinstance(details, dict) else ()
        return str(next(filter(None, statuses), name))
    return str(reported or "")


def is_limit(code: object) -> bool:
    """Return True if a program's error code or an HTTP status means a usage limit or a rate limit."""
    known = _with_code(code_of(code))
    return known is not None and known.kind == "limit"


def is_outage(message: str) -> bool:
    """Return True if an error of any origin is an agent program's report of a provider outage."""
    error = diagnose(message)
    return error is not None and error.kind == "outage"


def _with_code(code: str) -> _Known | None:
    return next((entry for entry in _KNOWN if code and re.fullmatch("|".join(entry.codes), code, re.I)), None)


def _names_reset_time(message: str) -> bool:
    """Return True if a message says when a limit resets."""
    return any(pattern.search(message) for pattern in (_UNIX_TIME, _DELAY, _CLOCK_TIME))


def reset_of(message: str, now_us: int, local_zone: tzinfo | None = None) -> int | None:
    """Return a limit's reset time in microseconds since the epoch, or None if `message` has no usable one.

    Times without a zone are in `local_zone`, which defaults to the system's time zone.
    """
    now = (_UNIX_EPOCH + timedelta(microseconds=now_us)).astimezone(local_zone)
    reset = (
        _reset_from_unix_time(message)
        or _reset_from_delay(message, now)
        or _reset_from_clock_time(message, now)
    )
    if reset is None or not now < reset <= now + _LONGEST_LIMIT:
        return None
    return (reset - _UNIX_EPOCH) // timedelta(microseconds=1)


def _reset_from_unix_time(message: str) -> datetime | None:
    match = _UNIX_TIME.search(message)
    return datetime.fromtimestamp(int(match[1]), UTC) if match else None


def _reset_from_delay(message: str, now: datetime) -> datetime | None:
    match = _DELAY.search(message)
    if match is None:
        return None
    seconds = sum(
        float(number) * _UNIT_SECONDS[unit.lower()] for number, unit in _DELAY_PART.findall(match[1])
    )
    return (
        now + max(_SHORTEST_LIMIT, timedelta(seconds=seconds))
        if seconds <= _LONGEST_LIMIT.total_seconds()
        else None
    )


def _reset_from_clock_time(message: str, now: datetime) -> datetime | None:
    match = _CLOCK_TIME.search(message)
    if match is None or not (match["half"] or match["minute"]):
        return None
    local = now.astimezone(_zone(match["zone"]) or now.tzinfo)
    hour = int(match["hour"])
    if match["half"]:
        hour = hour % 12 + (12 if match["half"].lower() == "pm" else 0)
    try:
        reset = local.replace(hour=hour, minute=int(match["minute"] or 0), second=0, microsecond=0)
        if match["month"]:
            month = _MONTHS.index(match["month"].lower()) + 1
            reset = reset.replace(
                year=int(match["year"] or local.year), month=month, day=int(match["day"]), fold=0
            )
            return reset if match["year"] or reset > local else reset.replace(year=local.year + 1)
    except ValueError:
        return None
    return reset if reset > local - _JUST_PASSED else reset + timedelta(days=1)


def _zone(name: str | None) -> tzinfo | None:
    try:
        return ZoneInfo(name) if name else None
    except (ValueError, KeyError, OSError):  # the time zone database lacks it
        return None
