"""Options, arguments and parameter types that commands share.

Several decorators also pass arguments to the command's function (its `body`). `takes_store` and its variants
pass the open store first, `takes_url` passes only its URL, and `prints` passes `emit`, which prints a result
as text or JSON.
"""

from __future__ import annotations

import functools
import math
import os
from collections.abc import Callable
from itertools import islice
from typing import TYPE_CHECKING, Any, BinaryIO, Final, cast

import click

from tessera.cli.common import new_stores
from tessera.core import key_files
from tessera.core.errors import NotFound
from tessera.core.limits import (
    DOCUMENT_FILE_BYTES_MAX,
    KEY_FILE_BYTES_MAX,
    PAGE_DEFAULT,
    PAGE_MAX,
    SUBMITS_PER_BATCH_MAX,
)
from tessera.core.names import EFFECT_CLASSES, SCOPES
from tessera.core.states import STATE_WORDS, STATES, state_word
from tessera.core.text import label_text
from tessera.core.text.text_decoding import NotText, TextReader, read

if TYPE_CHECKING:
    from tessera.core.runtime import Runtime
    from tessera.library import Tessera

Body = Callable[..., None]


def _track_key_file(ctx: click.Context, _param: click.Parameter, path: str | None) -> str | None:
    """Register the `--key-file` path as a secret, so that sandboxed agents cannot read the file."""
    if path is not None:
        ctx.with_resource(key_files.using(path))
    return path


# No option takes the key itself, because other users of the machine can read a command's arguments.
key_file = click.option(
    "--key-file",
    envvar="TESSERA_KEY_FILE",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False),
    callback=_track_key_file,
    help="Use the API key in this file.",
)


def takes_store(body: Body) -> Body:
    """Add `--store` and `--key-file` to a command, and pass the open store as its first argument.

    The store is closed when the command ends. A missing store file is an error, because a mistyped path would
    otherwise look like an empty store.
    """
    return _with_store(body, makes=False)


def makes_store(body: Body) -> Body:
    """Add `--store` and `--key-file` to a command, and pass it the open store.

    If the store does not exist yet, it is created.
    """
    return _with_store(body, makes=True)


def polls_store(body: Body) -> Body:
    """Add `--store` and `--key-file` to a command, and pass it the open store.

    Meant for commands that refresh periodically, such as `tessera top`. A request to an unreachable service
    is retried only once, because the next refresh tries again anyway.
    """
    return _with_store(body, makes=False, retries=1)


def takes_team_store(body: Body) -> Body:
    """Add `--store` and `--key-file` to a command, and pass it the open store.

    If the store does not exist, the error suggests running `tessera up`.
    """
    return _with_store(body, makes=False, of_agents=True)


def _with_store(body: Body, *, makes: bool, retries: int | None = None, of_agents: bool = False) -> Body:
    """Wrap a command in opening and closing its store. For the keyword arguments, see `opened`.

    An outer decorator can pass the wrapper two more arguments: `retrying`, which repeats a failed attempt to
    open the store, and `creates_file`, which allows creating the store if it is a file.
    """

    @key_file
    @takes_url
    @functools.wraps(body)
    def command(
        url: str,
        *args: Any,
        key_file: str | None,
        retrying: Callable[[Callable[[], Tessera]], Tessera] | None = None,
        creates_file: bool = False,
        **options: Any,
    ) -> None:
        from tessera.cli.common.started_agents import Watch
        from tessera.cli.common.unknown_names import suggesting_queues
        from tessera.core.locations.store_urls import is_file

        creates = makes or (creates_file and is_file(url))
        key = key_file and read_key(key_file)
        connect = functools.partial(opened, url, key, makes=creates, retries=retries, of_agents=of_agents)
        click.get_current_context().with_resource(Watch(url))
        # A worker waits for its store, and so also for an upgrade that is blocked.
        store = retrying(lambda: connect(upgrades=True)) if retrying else connect()
        with store, suggesting_queues(store):
            try:
                body(store, *args, **options)
            except NotFound as error:  # nothing has changed, so the command can run again with full ids
                from tessera.cli.common.unknown_names import expand_params

                expanded = expand_params(store, options, TASK_ID)
                if not expanded:
                    if error.detail == "the task does not exist":
                        raise NotFound(f"{error.detail}: find its id with `tessera search WORD`") from error
                    raise
                body(store, *args, **options | expanded)

    return command


def opened(
    url: str,
    key: str | None,
    *,
    makes: bool,
    retries: int | None = None,
    of_agents: bool = False,
    upgrades: bool = False,
) -> Tessera:
    """Open the store at `url`, which is a file, a database or a service.

    Args:
        url: The value of `--store`.
        key: The API key, if any.
        makes: Whether to create the store if it does not exist.
        retries: How many times to retry a failed request to a service.
        of_agents: Whether the command manages coding agents. If so, the error for a missing store
            suggests `tessera up`.
        upgrades: Whether to upgrade a shared store immediately, instead of at the first write.
    """
    from tessera.core.locations.store_urls import is_service

    if is_service(url):
        from tessera.client import Client

        return Client(url, key, **given(retries=retries))
    from tessera.opening import LocalTransport, open, open_for_command

    if not makes:
        _require_store(url, of_agents=of_agents)
    store = open(url, key=key) if makes or upgrades else open_for_command(url, key=key)
    ctx = click.get_current_context(silent=True)
    if isinstance(store.door, LocalTransport) and ctx is not None:
        store.door.name_owner("tessera" + ctx.command_path.removeprefix(ctx.find_root().command_path))
    return store


def _require_store(url: str, *, of_agents: bool) -> None:
    """Raise `NotFound` if the store's file is missing.

    Set `of_agents` for commands that manage coding agents. The error then suggests running `tessera team`, as
    it also does for a missing `tessera.db` next to a `swarm.toml`.
    """
    from tessera.core.locations.store_urls import file_of
    from tessera.opening import existing

    try:
        existing(url)
    except NotFound as error:
        path = file_of(url)
        directory, name = os.path.split(path)
        is_beside_team = name == "tessera.db" and os.path.exists(os.path.join(directory, "swarm.toml"))
        if not (is_beside_team or of_agents):
            from tessera.cli.common.unknown_names import naming_the_queue

            raise naming_the_queue(error) from None
        how = "tessera up" if is_beside_team else "tessera team"
        raise NotFound(
            f"there is no store at {path}: check --store, or create the store by running {how}"
        ) from error


def without_password(url: str) -> str:
    """Return a store's URL as it may be displayed."""
    from tessera.core.locations.store_urls import is_database
    from tessera.storage.postgres.redacted import shown

    return shown(url) if is_database(url) else url


def read_key(name: str) -> str:
    """Read an API key from a file. Raise `BadParameter` if the file is not text."""
    try:
        return _content(name, KEY_FILE_BYTES_MAX).strip() if name == "-" else key_files.read(name)
    except NotText as error:
        raise click.BadParameter(f"{name}: {error}", param_hint="'--key-file'") from error


def complete_queues(ctx: click.Context, _param: click.Parameter, prefix: str) -> list[Any]:
    """Return shell completions for a queue name."""
    from tessera.cli.common import completion

    return completion.suggestions(lambda: _store_for_completion(ctx), prefix, completion.queues)


def _store_for_completion(ctx: click.Context) -> Tessera:
    """Open the store that the partly typed command would use."""
    from tessera.core.locations.store_urls import default_store_path

    sources = click.core.ParameterSource
    source = ctx.get_parameter_source("url")
    url = ctx.params["url"]
    if source is not sources.COMMANDLINE and (top_level := ctx.find_root().params.get("store")):
        url = top_level
    elif source is sources.DEFAULT:
        url = default_store_path(url)
    key_file = ctx.params.get("key_file")
    return opened(url, key_file and read_key(key_file), makes=False)


def takes_url(body: Body) -> Body:
    """Add `--store` to a command, and pass the store's URL as the first argument. The store is not opened."""

    @click.option(
        "--store",
        "url",
        default="./tessera.db",
        envvar="TESSERA_STORE",
        metavar="URL",
        show_default=True,
        show_envvar=True,
        help="A file, a database (postgresql://…, d1://…) or a service (API key in TESSERA_KEY).",
    )
    @functools.wraps(body)
    def command(*args: Any, url: str, **options: Any) -> None:
        ctx = click.get_current_context()
        if ctx.get_parameter_source("url") is click.core.ParameterSource.DEFAULT:
            from tessera.core.locations.store_urls import default_store_path

            url = ctx.params["url"] = default_store_path(url)
        with new_stores.reported():
            body(url, *args, **options)

    return command


def json_option(emit_json: Body, emit_text: Body) -> Callable[[Body], Body]:
    """Return a decorator that adds `--json` to a command and passes the command an `emit` function.

    `emit` is `emit_json` if the user gave `--json`, and `emit_text` otherwise.
    """

    def add(body: Body) -> Body:
        @click.option("--json", "as_json", is_flag=True, help="Output JSON.")
        @functools.wraps(body)
        def command(*args: Any, as_json: bool, **options: Any) -> None:
            body(*args, emit=emit_json if as_json else emit_text, **options)

        return command

    return add


def wants_json() -> bool:
    """Return True if the current command was given `--json`."""
    return bool(click.get_current_context().params.get("as_json"))


class Terminated(SystemExit):
    """Ends a command that has received SIGTERM. Unlike a `sys.exit` in the user's code, it is no error."""


def report(emit: Any, document: Any, text: str) -> None:
    """Print `text`, or with --json the document."""
    if wants_json():
        emit(document)
    else:
        click.echo(text)


def hint(text: str) -> None:
    """Print advice for people on standard error, unless the command was given `--json`."""
    if not wants_json():
        click.echo(text, err=True)


def _emit_json(result: object, wire: object = None) -> None:
    from tessera.cli.common import json_output

    json_output.echo(result if wire is None else wire)


def _emit(result: object, wire: object = None) -> None:
    from tessera.cli.common.render import show

    show(result)


# Passes `emit(result, wire=None)`, which prints the result's view. With `--json`, it prints `wire` if given.
prints = json_option(_emit_json, _emit)


# The parameters that cannot be a JSON string, and what they take.
JSON_SHAPES: Final = {
    "brief": """an object, as in '{"do": "Summarise the report"}'""",
    "usage": """an object, as in '{"output_tokens": 812}'""",
    "answer_schema": """an object, as in '{"type": "string"}'""",
    "input_schema": """an object, as in '{"type": "string"}'""",
    "children": """an array, as in '[{"brief": {"part": 1}}]'""",
}


class Document(click.ParamType[Any]):
    """A JSON document, given inline, as `@file`, or as `-` for standard input."""

    name = "json"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse the document. Anything other than exactly one JSON document is a usage error."""
        try:
            return self._read(value)
        except OSError as error:
            self.fail(f"cannot read {error.filename or value}: {error.strerror}", param, ctx)
        except NotText as error:
            self.fail(str(error), param, ctx)
        except RecursionError:
            self.fail("invalid JSON: nested too deeply", param, ctx)
        except ValueError as error:
            shape = JSON_SHAPES.get(param.name or "") if param else None
            advice = f"expected {shape}" if shape else """a string needs its own quotes, as in '"yes"'"""
            hint = f"; {advice}" if value[:1].isalpha() else ""
            self.fail(f"invalid JSON: {error}{hint}", param, ctx)

    def _read(self, value: str) -> Any:
        from tessera.core.documents.exact_json import document  # deferred: `claim` never needs it

        if value != "-" and not value.startswith("@"):
            return document(value)
        return document(_content(value.removeprefix("@"), DOCUMENT_FILE_BYTES_MAX))


class Documents(Document):
    """A click parameter type for a file that holds JSON Lines or a JSON array.

    The value is a path, optionally prefixed with `@`, or `-` for standard input. Reading stops as soon as the
    file is known to hold more than `limit` documents. The store then rejects the oversized batch.
    """

    name = "file"

    def __init__(self, limit: int) -> None:
        self._limit = limit

    def _read(self, value: str) -> Any:
        from tessera.core.documents.exact_json import DocumentTooLarge, documents

        with cast(BinaryIO, click.open_file(value.removeprefix("@"), "rb")) as file:
            entries = islice(documents(TextReader(file).read), self._limit + 1)
            try:
                return [document for _, document in entries]
            except DocumentTooLarge as error:
                self.fail(str(error))


class TextArgument(click.ParamType[str]):
    """Text given inline, as `@file`, or as `-` for standard input."""

    name = "text"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return the text. Trailing newlines are stripped from a file's content."""
        if value != "-" and not value.startswith("@"):
            return str(value)
        try:
            return _content(value.removeprefix("@"), DOCUMENT_FILE_BYTES_MAX).rstrip("\r\n")
        except OSError as error:
            self.fail(f"cannot read {error.filename or value}: {error.strerror}", param, ctx)
        except NotText as error:
            self.fail(str(error), param, ctx)


def _content(name: str, bytes_max: int) -> str:
    with cast(BinaryIO, click.open_file(name, "rb")) as file:
        return read(file, bytes_max)


class Amount(click.FloatRange):
    """A click parameter type for a finite number within a range.

    Infinity and NaN are rejected explicitly, because they can pass range checks.
    """

    unit = "things"

    def _describe_range(self) -> str:
        return "" if self.min is None and self.max is None else super()._describe_range()

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Parse a finite number within the range."""
        amount = float(super().convert(value, param, ctx))
        if not math.isfinite(amount):
            self.fail(f"not a finite number of {self.unit}", param, ctx)
        return amount


class Seconds(Amount):
    """A duration in seconds or with units, such as `5m` or `1h30m`."""

    name = unit = "seconds"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return the duration in seconds, checked against the range."""
        if isinstance(value, str):
            from tessera.core.time_parsing import seconds

            try:
                value = seconds(value)
            except ValueError as error:
                self.fail(f"{value!r} is {error}", param, ctx)
        return super().convert(value, param, ctx)


class WholeSeconds(Seconds):
    """A duration that must be a whole number of seconds."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the duration as an integer."""
        duration = super().convert(value, param, ctx)
        if duration != int(duration):
            self.fail(f"{value!r} is not a whole number of seconds", param, ctx)
        return int(duration)


class Instant(click.ParamType[int]):
    """A point in time, in milliseconds since 1970."""

    name = "when"

    def __init__(self, *, any_integer: bool = False) -> None:
        self._any_integer = any_integer

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Parse a date, a time, a Unix time, or a duration such as `2h` (two hours ago)."""
        from tessera.core.runtime import real_runtime
        from tessera.core.time_parsing import milliseconds_since_1970

        now_ms = real_runtime().now_us() // 1_000
        try:
            return milliseconds_since_1970(str(value), now_ms, any_integer=self._any_integer)
        except ValueError as error:
            self.fail(f"{value!r} is {error}", param, ctx)


class Timestamp(click.ParamType[str]):
    """A point in time, converted to RFC 3339."""

    name = "when"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Convert a date, a time, a Unix time or an age such as `2h` to an RFC 3339 timestamp."""
        from tessera.core.timestamps import rfc3339

        return rfc3339(Instant().convert(value, param, ctx) * 1_000)


class Dollars(Amount):
    """An amount in US dollars."""

    name = unit = "dollars"


class Priority(click.ParamType[int]):
    """A number, or a word that files of tasks accept too, such as `high`."""

    name = "priority"
    HELP: Final = "high, low, or -1000 to 1000. Higher runs first."

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the priority as a number."""
        try:
            return int(value)
        except ValueError:
            from tessera.plans.vocabulary import priority_of

            number = priority_of(value)
        if number is None:
            self.fail(f"{value!r} is not a valid integer, or a word such as high or low", param, ctx)
        return number


class TaskId(click.types.StringParamType):
    """The id of an existing task, or a unique prefix of it."""

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[Any]:
        """Return the recent task ids that start with `incomplete`."""
        from tessera.cli.common import completion

        return completion.suggestions(lambda: _store_for_completion(ctx), incomplete, completion.tasks)


class State(click.Choice[str]):
    """A task state, given as its word for people or its stored name."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Validate a task state, and return its stored name."""
        word = super().convert(state_word(value), param, ctx)
        return STATES[STATE_WORDS.index(word)]


def combined(*decorators: Callable[[Body], Body]) -> Callable[[Body], Body]:
    """Return one decorator that adds several click options in the given order."""
    return lambda body: functools.reduce(lambda wrapped, add: add(wrapped), reversed(decorators), body)


TASK_ID: Final = TaskId()
TIMESTAMP: Final = Timestamp()
STATE: Final = State(STATE_WORDS)
DOCUMENT: Final = Document()
TEXT: Final = TextArgument()
OUTCOMES: Final = Documents(SUBMITS_PER_BATCH_MAX)
SECONDS: Final = Seconds(min=0)
WHOLE_SECONDS: Final = WholeSeconds()
EFFECT: Final = click.Choice(EFFECT_CLASSES)

queue = click.argument("queue", shell_complete=complete_queues)
queues = click.argument("queues", metavar="QUEUE...", nargs=-1, required=True, shell_complete=complete_queues)
version = click.option("--version", type=int, metavar="N", help="The version to read. Default: the latest.")
key_prefix = click.option("--prefix", default="", help="Only keys that start with this text (no wildcards).")
task = click.argument("task_id", metavar="TASK", type=TASK_ID)
from_step = click.option(
    "--from-step",
    metavar="NAME_OR_KEY",
    help="Reuse the results recorded before this step. If steps share the name, pass a key.",
)
queue_filter = click.option(
    "--queue", metavar="QUEUE", shell_complete=complete_queues, help="Only this queue."
)


def _labels(ctx: click.Context, param: click.Parameter, pairs: tuple[str, ...]) -> dict[str, str] | None:
    if not all("=" in pair for pair in pairs):
        raise click.BadParameter("expected KEY=VALUE, such as tenant=acme")
    return label_text.decode(",".join(pairs)) or None


_label = functools.partial(
    click.option, "--label", "labels", multiple=True, metavar="KEY=VALUE", callback=_labels
)
new_labels = _label(help="A label, which children and retries inherit. Repeatable.")
label_filter = _label(help="Only tasks with this label. Repeat it to require several.")
task_filters = combined(
    queue_filter,
    click.option(
        "--state", type=STATE, help="Only this state. The JSON names ready, leased and dead also work."
    ),
    click.option("--kind", help="Only this kind of task."),
    label_filter,
)


def _current_token(ctx: click.Context, param: click.Parameter, token: int) -> int:
    """Refresh the TOKEN argument if it was inherited from `tessera work`.

    The token (the number that identifies a lease) changes when the worker renews the lease. The inherited
    value may therefore be out of date, so read the current one from the worker's lease file.
    """
    inherited = (os.environ.get("TESSERA_TASK_ID"), os.environ.get("TESSERA_FENCING_TOKEN"))
    path = os.environ.get("TESSERA_LEASE_FILE")
    if path is None or inherited != (ctx.params.get("task_id"), str(token)):
        return token
    import json  # deferred: only child processes of `tessera work` get here
    from pathlib import Path

    try:
        current = json.loads(Path(path).read_bytes())
    except (OSError, ValueError):  # the worker has exited
        return token
    return int(current["fencing_token"]) if current.get("task_id") == inherited[0] else token


# The TASK and TOKEN arguments, which together identify a worker's lease on a task.
lease = combined(task, click.argument("fencing_token", metavar="TOKEN", type=int, callback=_current_token))
worker = click.option(
    "--worker", required=True, metavar="NAME", help="The worker's name, as shown in the event log."
)
team_config = click.option(
    "--config",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False),
    help="Take repository settings from this swarm.toml.",
)
sandbox = click.option(
    "--sandbox/--no-sandbox",
    default=None,
    help="Confine agents.  [default: as in swarm.toml]",
)
accept_failures = click.option(
    "--accept-failures",
    is_flag=True,
    help="Let changes land despite the tests that already fail, if no other test fails.",
)
keep_settings = click.option(
    "--keep-settings", is_flag=True, help="Keep unsafe swarm.toml values that 0.8 wrote."
)
kinds = click.option(
    "--kind", "kinds", multiple=True, metavar="KIND", help="Claim only this kind of task. Repeatable."
)


def expected_version(noun: str) -> Callable[[Body], Body]:
    """Return a decorator that adds `--expected-version`. `noun` names the versioned item in the help text."""
    text = f"The {noun}'s current version. Omit it to create a new {noun}."
    return click.option("--expected-version", type=int, metavar="N", help=text)


def paged(of: str, cursor: str, most: int = PAGE_MAX) -> Callable[[Body], Body]:
    """Return a decorator that adds the pagination options `--limit` and `--after`.

    `of` names the listed item in the help text, and `most` is the largest page size. `cursor` is the
    placeholder that the help shows, as in `--after ID`. If `cursor` is "N", `--after` takes an integer.
    """
    number: dict[str, Any] = {"type": int, "default": 0} if cursor == "N" else {}

    limit_help = f"Page size, at most {most}."
    return combined(
        click.option(
            "--limit", type=int, metavar="N", default=PAGE_DEFAULT, show_default=True, help=limit_help
        ),
        click.option("--after", metavar=cursor, help=f"Start after this {of}.", **number),
    )


# The options that set the permissions of an API key.
grant = combined(
    click.option(
        "--queue",
        "queues",
        multiple=True,
        metavar="QUEUE",
        help="Allow this queue. Repeatable. Default: all.",
    ),
    click.option(
        "--kind",
        "kinds",
        multiple=True,
        metavar="KIND",
        help="Allow this kind of task. Repeatable. Default: all.",
    ),
    click.option(
        "--effect",
        "effect_classes",
        multiple=True,
        type=EFFECT,
        help="Allow this effect class (what a task may change). Repeatable. Default: read.",
    ),
    click.option(
        "--scope",
        "scopes",
        multiple=True,
        type=click.Choice(SCOPES),
        help="Grant a permission beyond working on tasks. Two scopes restrict the key instead: `view` makes "
        "it read-only, and `delegate` forbids claims and answers. Repeatable.",
    ),
    click.option(
        "--workspace",
        "workspace_id",
        metavar="WS",
        help="The workspace, for a key with the agent:runtime scope.",
    ),
    click.option("--days", type=int, help="Days until the key expires, 1 to 14. Default: 14."),
)


def given(**fields: Any) -> dict[str, Any]:
    """Return the fields that the user specified, dropping values that are None or an empty tuple.

    The request model then applies its own defaults to the dropped fields.
    """
    return {name: value for name, value in fields.items() if value is not None and value != ()}


def awake_runtime() -> Runtime:
    """Return a runtime for the current command, whose time limits do not count pauses of the process."""
    from tessera.core.awake_time import without_pauses
    from tessera.core.runtime import real_runtime

    return click.get_current_context().with_resource(without_pauses(real_runtime()))
