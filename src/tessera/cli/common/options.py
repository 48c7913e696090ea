"""What the commands share: the store, the two ways to print an answer, and the kinds of argument."""

from __future__ import annotations

import functools
import math
import os
from collections.abc import Callable
from itertools import islice
from typing import TYPE_CHECKING, Any, BinaryIO, Final, cast

import click

from tessera.core.errors import NotFound
from tessera.core.limits import (
    DOCUMENT_FILE_BYTES_MAX,
    KEY_FILE_BYTES_MAX,
    PAGE_DEFAULT,
    PAGE_MAX,
    SUBMITS_PER_BATCH_MAX,
)
from tessera.core.names import EFFECT_CLASSES, SCOPES
from tessera.core.states import STATES
from tessera.core.text_decoding import NotText, TextReader, read

if TYPE_CHECKING:
    from tessera.library import Tessera

Body = Callable[..., None]


def takes_store(body: Body) -> Body:
    """Add `--store` and `--key-file`; the command gets the open store as its first argument and need not
    close it. A file that is not there is refused: a mistyped name would look like an empty store.
    """
    return _with_store(body, makes=False)


def makes_store(body: Body) -> Body:
    """The same for what may be the first thing ever done with a store: it is made if it is not there."""
    return _with_store(body, makes=True)


def looks_at_store(body: Body) -> Body:
    """The same as `takes_store` for a command that looks again and again: it learns soon that a service does
    not answer.
    """
    return _with_store(body, makes=False, retries=1)


def takes_store_of_agents(body: Body) -> Body:
    """The same as `takes_store` for a command that is of use only after agents were started."""
    return _with_store(body, makes=False, of_agents=True)


def _with_store(body: Body, *, makes: bool, retries: int | None = None, of_agents: bool = False) -> Body:
    @click.option(
        "--key-file",
        envvar="TESSERA_KEY_FILE",
        metavar="FILE",
        type=click.Path(exists=True, dir_okay=False),
        help="Act under the key that this file holds.",
    )
    @takes_url
    @functools.wraps(body)
    def command(url: str, *args: Any, key_file: str | None, **options: Any) -> None:
        from tessera.cli.common.queue_names import suggesting_queues

        key = key_file and key_in(key_file)
        store = opened(url, key, makes=makes, retries=retries, of_agents=of_agents)
        with store, suggesting_queues(store):
            try:
                body(store, *args, **options)
            except NotFound:  # nothing has changed, so the command can run again with complete ids
                from tessera.cli.common.task_ids import expand_params

                if not (expanded := expand_params(store, options)):
                    raise
                body(store, *args, **options | expanded)

    return command


def opened(
    url: str, key: str | None, *, makes: bool, retries: int | None = None, of_agents: bool = False
) -> Tessera:
    """The store. Each kind loads what it needs: a service no engine, a file no client. `retries` is how often
    a service is asked again, by default as often as the client does it.
    """
    from tessera.core.store_urls import is_service

    if is_service(url):
        from tessera.client import Client

        return Client(url, key, **given(retries=retries))
    from tessera.app import open

    if not makes:
        _require_store(url, of_agents=of_agents)
    return open(url, key=key)


def _require_store(url: str, *, of_agents: bool) -> None:
    """Refuse a file that is not there. That of a swarm is for `tessera up` to make, with its queues."""
    from tessera.app import existing
    from tessera.core.store_urls import file_of

    try:
        existing(url)
    except NotFound as refusal:
        path = file_of(url)
        folder, name = os.path.split(path)
        is_beside_swarm = name == "tessera.db" and os.path.exists(os.path.join(folder, "swarm.toml"))
        if not (is_beside_swarm or of_agents):
            raise
        how = "tessera up" if is_beside_swarm else "tessera init, then tessera up"
        raise NotFound(f"there is no store at {path}: name another, or start the agents ({how})") from refusal


def key_in(name: str) -> str:
    """The key that a file holds. Refuses as wrong usage what is no text."""
    try:
        return _content(name, KEY_FILE_BYTES_MAX).strip()
    except NotText as error:
        raise click.BadParameter(f"{name}: {error}", param_hint="'--key-file'") from error


def complete_queues(ctx: click.Context, _param: click.Parameter, begun: str) -> list[Any]:
    """What a shell offers where a queue is named."""
    from tessera.cli.common import completion

    return completion.queues(ctx, begun)


def complete_tasks(ctx: click.Context, _param: click.Parameter, begun: str) -> list[Any]:
    """What a shell offers where a task is named."""
    from tessera.cli.common import completion

    return completion.tasks(ctx, begun)


def takes_url(body: Body) -> Body:
    """Add `--store`; the command gets its URL as its first argument, and opens nothing."""

    @click.option(
        "--store",
        "url",
        default="./tessera.db",
        envvar="TESSERA_STORE",
        metavar="URL",
        show_default=True,
        show_envvar=True,
        help="The store: a path, a database (postgresql://…, d1://…), or a service (key: TESSERA_KEY).",
    )
    @functools.wraps(body)
    def command(*args: Any, url: str, **options: Any) -> None:
        ctx = click.get_current_context()
        if ctx.get_parameter_source("url") is click.core.ParameterSource.DEFAULT:
            url = ctx.params["url"] = of_swarm(url)
        body(url, *args, **options)

    return command


def of_swarm(path: str) -> str:
    """In any folder of a repository with a `swarm.toml`, the usual store is the one beside that file."""
    here = folder = os.getcwd()
    while not os.path.exists(path) and folder != os.path.dirname(folder):
        if all(os.path.exists(os.path.join(folder, name)) for name in ("swarm.toml", ".git")):
            return path if folder == here else os.path.normpath(os.path.join(folder, path))
        folder = os.path.dirname(folder)
    return path


def prints(body: Body) -> Body:
    """Add `--json`; the command gets `say`, which prints an answer the way that was asked for."""

    @click.option("--json", "as_json", is_flag=True, help="Print JSON, as it travels on the wire.")
    @functools.wraps(body)
    def command(*args: Any, as_json: bool, **options: Any) -> None:
        body(*args, say=_say_json if as_json else _say, **options)

    return command


def wants_json() -> bool:
    """Return True if the current command was given `--json`."""
    return bool(click.get_current_context().params.get("as_json"))


def hint(text: str) -> None:
    """Print advice for people on standard error, unless the command was given `--json`."""
    if not wants_json():
        click.echo(text, err=True)


def _say_json(answer: object, wire: object = None) -> None:
    import msgspec

    click.echo(msgspec.json.encode(answer if wire is None else wire))


def _say(answer: object, wire: object = None) -> None:
    from tessera.cli.common.show_answer import show

    show(answer)


class Document(click.ParamType[Any]):
    """JSON given in place, as `@file`, or as `-` for standard input."""

    name = "json"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """The document as a Python value; anything but one JSON document is wrong usage."""
        try:
            return self._read(value)
        except OSError as error:
            self.fail(f"cannot read {error.filename or value}: {error.strerror}", param, ctx)
        except NotText as error:
            self.fail(str(error), param, ctx)
        except RecursionError:
            self.fail("not JSON: nested too deeply", param, ctx)
        except ValueError as error:
            hint = """; a text needs quotes of its own, as in '"yes"'""" if value[:1].isalpha() else ""
            self.fail(f"not JSON: {error}{hint}", param, ctx)

    def _read(self, value: str) -> Any:
        from tessera.core.exact_json import document  # here, for a claim is given none

        if value != "-" and not value.startswith("@"):
            return document(value)
        return document(_content(value.removeprefix("@"), DOCUMENT_FILE_BYTES_MAX))


class Documents(Document):
    """The file (or `@file`, or `-`, standard input) that holds several JSON documents: one after another, or
    in an array. One more than the `most` that a store takes is read, and no further: the store refuses them.
    """

    name = "file"

    def __init__(self, most: int) -> None:
        self._most = most

    def _read(self, value: str) -> Any:
        from tessera.cli.common.json_documents import documents

        with cast(BinaryIO, click.open_file(value.removeprefix("@"), "rb")) as file:
            return [one for _, one in islice(documents(TextReader(file).read), self._most + 1)]


class TextArgument(click.ParamType[str]):
    """A text given in place, as `@file`, or as `-` for standard input."""

    name = "text"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """The text, without the line ends at its end."""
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
    """A number of something. Infinity and NaN pass every comparison, so they are refused by name."""

    unit = "things"

    def _describe_range(self) -> str:
        return "" if self.min is self.max is None else super()._describe_range()

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """A finite number within the range."""
        amount = float(super().convert(value, param, ctx))
        if not math.isfinite(amount):
            self.fail(f"not a finite number of {self.unit}", param, ctx)
        return amount


class Seconds(Amount):
    """A duration: seconds, or as people type it (`5m`, `1h30m`)."""

    name = unit = "seconds"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Its seconds, within the range."""
        if isinstance(value, str):
            from tessera.core.typed_times import seconds

            try:
                value = seconds(value)
            except ValueError as error:
                self.fail(f"{value!r} is {error}", param, ctx)
        return super().convert(value, param, ctx)


class WholeSeconds(Seconds):
    """The same where only whole seconds count."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Its seconds, within the range."""
        found = super().convert(value, param, ctx)
        if found != int(found):
            self.fail(f"{value!r} is no whole number of seconds", param, ctx)
        return int(found)


class Instant(click.ParamType[int]):
    """A point in time, in milliseconds since 1970."""

    name = "when"

    def __init__(self, *, any_integer: bool = False) -> None:
        self._any_integer = any_integer

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """The instant that a text names."""
        from tessera.core.clock_and_chance import real_runtime
        from tessera.core.typed_times import milliseconds_since_1970

        now_ms = real_runtime().now_us() // 1_000
        try:
            return milliseconds_since_1970(str(value), now_ms, any_integer=self._any_integer)
        except ValueError as error:
            self.fail(f"{value!r} is {error}", param, ctx)


class Timestamp(click.ParamType[str]):
    """A point in time, converted to RFC 3339."""

    name = "when"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Parse the value like `Instant` and format it."""
        from tessera.core.timestamps import rfc3339

        return rfc3339(Instant().convert(value, param, ctx) * 1_000)


class Dollars(Amount):
    """A cost."""

    name = unit = "dollars"


class TaskId(click.types.StringParamType):
    """The id of an existing task, or a unique prefix of it."""

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[Any]:
        """Return the recent task ids that start with `incomplete`."""
        return complete_tasks(ctx, param, incomplete)


class State(click.Choice[str]):
    """A task state, or the name that other queues use for it."""

    _ALIASES: Final = {
        "failed": "dead", "running": "leased", "queued": "ready", "pending": "ready", "succeeded": "done",
        "completed": "done", "canceled": "cancelled",
    }  # fmt: skip

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return Tessera's name for the state."""
        return super().convert(self._ALIASES.get(value, value), param, ctx)


def combined(*decorators: Callable[[Body], Body]) -> Callable[[Body], Body]:
    """Return one decorator that adds several click options in the given order."""
    return lambda body: functools.reduce(lambda wrapped, add: add(wrapped), reversed(decorators), body)


TASK_ID: Final = TaskId()
TIMESTAMP: Final = Timestamp()
STATE: Final = State(STATES)
DOCUMENT: Final = Document()
TEXT: Final = TextArgument()
OUTCOMES: Final = Documents(SUBMITS_PER_BATCH_MAX)
SECONDS: Final = Seconds(min=0)
WHOLE_SECONDS: Final = WholeSeconds()
EFFECT: Final = click.Choice(EFFECT_CLASSES)

queue = click.argument("queue", shell_complete=complete_queues)
queues = click.argument("queues", metavar="QUEUE...", nargs=-1, required=True, shell_complete=complete_queues)
task = click.argument("task_id", metavar="TASK", type=TASK_ID)
queue_filter = click.option(
    "--queue", metavar="QUEUE", shell_complete=complete_queues, help="Only this queue."
)
task_filters = combined(
    queue_filter,
    click.option(
        "--state", type=STATE, help="Only this state. `failed` means dead and `running` means leased."
    ),
    click.option("--kind", help="Only this kind of task."),
)


def _present_token(ctx: click.Context, param: click.Parameter, given: int) -> int:
    """The token of a lease. A command of `tessera work` may name the one that it was started with: its lease
    file has the present one, should the worker have gone on under a new lease.
    """
    known = (os.environ.get("TESSERA_TASK_ID"), os.environ.get("TESSERA_FENCING_TOKEN"))
    path = os.environ.get("TESSERA_LEASE_FILE")
    if path is None or known != (ctx.params.get("task_id"), str(given)):
        return given
    import json  # here, for only such a command has a lease file
    from pathlib import Path

    try:
        lease = json.loads(Path(path).read_bytes())
    except (OSError, ValueError):  # the worker has ended
        return given
    return int(lease["fencing_token"]) if lease.get("task_id") == known[0] else given


token = click.argument("fencing_token", metavar="TOKEN", type=int, callback=_present_token)
worker = click.option("--worker", required=True, metavar="NAME", help="Who works, as the log will show it.")
kinds = click.option(
    "--kind", "kinds", multiple=True, metavar="KIND", help="Take only this kind; may be repeated."
)


def paged(of: str, cursor: str, most: int = PAGE_MAX) -> Callable[[Body], Body]:
    """Add `--limit` and `--after`, as every command has them that lists a page. The cursor N is a number."""
    number: dict[str, Any] = {"type": int, "default": 0} if cursor == "N" else {}

    def add(body: Body) -> Body:
        after = click.option("--after", metavar=cursor, help=f"The page after this {of}.", **number)
        limit = click.option(
            "--limit",
            type=int,
            metavar="N",
            default=PAGE_DEFAULT,
            show_default=True,
            help=f"How many, at most {most}.",
        )
        return limit(after(body))

    return add


# The options that set the permissions of an API key.
grant = combined(
    click.option(
        "--queue",
        "queues",
        multiple=True,
        metavar="QUEUE",
        help="A queue it covers; may be repeated. Left out: all.",
    ),
    click.option(
        "--kind",
        "kinds",
        multiple=True,
        metavar="KIND",
        help="A kind it covers; may be repeated. Left out: all.",
    ),
    click.option(
        "--effect",
        "effect_classes",
        multiple=True,
        type=EFFECT,
        help="An effect class it holds; may be repeated. Left out: read.",
    ),
    click.option(
        "--scope",
        "scopes",
        multiple=True,
        type=click.Choice(SCOPES),
        help="A right beyond tasks; may be repeated.",
    ),
    click.option(
        "--workspace",
        "workspace_id",
        metavar="WS",
        help="The workspace of an agent's key, one with the scope agent:runtime.",
    ),
    click.option("--days", type=int, help="How many days it lives, 1 to 14. Left out: 14."),
)


def given(**fields: Any) -> dict[str, Any]:
    """The fields that somebody gave; what was left out gets the model's own default."""
    return {name: value for name, value in fields.items() if value is not None and value != ()}
