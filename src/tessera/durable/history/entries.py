"""The stored format of a task's history. An entry is a row of `steps`, whose `detail` is an `Event`.

The history is an append-only list of what happened to the task function's *calls* (its steps and waits). A
replay runs the function again and takes each call's outcome from it. A *branch* is one asyncio task or thread
of the function. An *effect* is a call that the outside world notices: a step, question or child task.
"""

from __future__ import annotations

import hashlib
from typing import Any, Final, Literal

from msgspec import Struct

Kind = Literal["step", "sleep", "timer", "question", "children", "message"]  # a timer is one of asyncio's
Row = dict[str, Any]  # an item of `record_steps`

# Keys and key prefixes of the rows that are found without reading the whole history.
SCOPE: Final = "scope"
FORMAT: Final = "format"
CLEANING: Final = "cleaning"
CONTINUED: Final = "continued:"
RESULT: Final = "result:"


def digest(*parts: object) -> str:
    """Return a 128-bit hash, in hex, of a sequence of strings and numbers."""
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:32]


class Identity(Struct, omit_defaults=True, gc=False):
    """Which call an entry belongs to, and hashes of the call's inputs.

    Attributes:
        key: The call's id in the history. A step's idempotency key derives from it.
        branch: The label of the branch that made the call.
        path: That branch's position among the branches.
        ordinal: The call's position in its branch.
        explicit: The key that the program chose, with its occurrence.
        outer: The key of the step inside which the call was made.
        group: The key of the step that opened the call's group.
        exact: A hash of all inputs.
        check: What `Inputs.difference` needs to judge inputs that have another hash.
        labels: Names under which a replay can find the call without reaching it.
        item: For a call with an explicit key, a hash of the items of the enclosing loops.
        concealed: Hashes of the inputs that contain an environment's secret, with its name in its place.
        salt: The salt of those two, if the call has either.
        is_midway: The code always continues with another effect, before its loop's next item or its end.
        follows: The `explicit` key of the branch's previous call, if that was midway.
    """

    key: str
    kind: Kind = "step"
    branch: str = ""
    path: str = ""
    ordinal: str = ""
    explicit: str = ""
    outer: str = ""
    group: str = ""
    exact: str = ""
    check: Any = None
    labels: tuple[str, ...] = ()
    item: str = ""
    concealed: dict[str, str] | None = None
    salt: str = ""
    is_midway: bool = False
    follows: str = ""


class Event(Struct, tag=str.lower, omit_defaults=True, gc=False):
    """Something that happened to a task."""


class CallEvent(Event):
    """Something that happened to one call."""

    call: Identity


class Started(CallEvent):
    """A wait began, or a step read its idempotency key. For children, the output lists their ids.

    `unseen` has the keys of earlier results that the function had not received when it asked a question.
    """

    until_us: int | None = None
    unseen: list[str] = []


class Outcome(CallEvent, kw_only=True):
    """The end of one try of a call.

    Attributes:
        responses: The model responses that a step was charged for, each with whether it may recur.
        transaction: Set by version 0.8 if a step had left a write to the application's database uncommitted.
        lost: The inputs with a change that a replay cannot repeat, and the states that show it, if any do.
        positions: The inputs that are streams, and how far the step has read them.
        settings: The inputs whose HTTP clients the step has configured; see `inputs/http_clients.py`.
        origins: See `ObjectStates`.
        is_overlapped: The step's changes may include those of a step that was still running.
        secrets: The environment variables that the output or the changes name, each with its fingerprint.
    """

    responses: dict[str, bool] | None = None
    transaction: str = ""
    lost: dict[str, list[str]] | None = None
    positions: dict[str, int] | None = None
    origins: dict[str, str] | None = None
    is_overlapped: bool = False
    secrets: dict[str, str] | None = None
    settings: dict[str, list[dict[str, str | None]]] | None = None


class Retried(Outcome):
    """A step failed, and runs again without the function seeing the error."""


class _OfChildren(Outcome, kw_only=True):
    first_child: str = ""  # keyword-only, because the subclasses of `End` add positional fields


class End(_OfChildren):
    """The outcome of a call.

    Attributes:
        was_cancelled: The function cancelled the call before it ended.
        changes: How a step changed its inputs, as `[output, types]`, or why that cannot be recorded.
        first_child: The id of the call's first child, by which a rerun finds the streams that it reuses.
    """

    was_cancelled: bool = False
    changes: list[Any] | str | None = None


class Returned(End):
    """A call succeeded. `types` says how to restore a step's result from the output."""

    types: Any = None


class Raised(End):
    """A step raised the exception that the output describes, or at least one child failed.

    `is_final` is True if the step had retries of its own, which replace those of the task.
    """

    is_final: bool = False


class Received(Returned):
    """The function received the message with this number. The output is its value."""

    mailbox: str = ""
    number: int = 0


class Stopped(Returned):
    """A step was stopped, which no retry undoes. The output lists the chunks that it had emitted."""


class Refused(Raised):
    """The message with this number had the wrong type. Unlike other failures, this outlasts a retry."""

    mailbox: str = ""
    number: int = 0


class Expired(End):
    """A timer fired, or a question timed out. `during` is the key of the branch's unfinished call."""

    during: str = ""


class Abandoned(End):
    """A call was cancelled, `seconds` after its run began."""

    seconds: float = 0


class Amended(Event):
    """A correction of the outcome in the entry `key`.

    Other branches changed the step's inputs before its delivery, or the `secrets` now have other values.
    """

    key: str
    changes: list[Any] | str | None
    lost: dict[str, list[str]] | None = None
    secrets: dict[str, str] | None = None


class Relied(Event):
    """An effect is about to start in response to these failures, so they can never be withdrawn."""

    keys: list[str]


class Withdrawn(Event):
    """These entries no longer count, so their calls run again.

    `discarded` has the keys of calls that are forgotten altogether: if they are made again, they are new.
    """

    keys: list[str]
    discarded: list[str] = []


class AttemptFailed(Event):
    """The function raised an exception that counts as one of the task's failures.

    If a retry would only replay that, the output names the step to run again. The entry's key then starts
    with `SUSPECT_PREFIX`, and sorts after those of earlier attempts.
    """


class Diverged(Event):
    """`rerun_changed` or an operator let the function leave the recorded path."""


class Patched(Event):
    """The result of `context.patched(name)`."""

    name: str
    applies: bool


class Cancelled(Event):
    """The task was cancelled, or died of crashes. The store appends this to its clean-up task's history."""


class Continued(Event):
    """The history starts again. The output has the function's new arguments, and `layout` the rest.

    `first_id` is the id of the task that began the first history.
    """

    scope: str
    generation: int
    received: dict[str, int] = {}
    layout: str | None = None
    first_id: str = ""


class Emitted(Event):
    """A try of the step with the key `key` is about to write to the stream, where its id is `step`."""

    key: str
    step: str = ""


class Forked(Event):
    """The entries so far were copied from the task `origin`. The output describes the step to run again."""

    scope: str
    origin: str = ""


AnyEvent = (
    Started
    | Retried
    | Returned
    | Raised
    | Expired
    | Abandoned
    | Amended
    | Relied
    | Withdrawn
    | AttemptFailed
    | Diverged
    | Patched
    | Cancelled
    | Continued
    | Received
    | Refused
    | Stopped
    | Emitted
    | Forked
)


class Entry(Struct, eq=False, array_like=True, gc=False):
    """An event and its data.

    Attributes:
        blobs: The parts of a large output that has not been downloaded.
        is_legacy: True if the entry was converted from the first journal format.
        index: The entry's position in the history.
    """

    key: str
    name: str
    event: Event
    output: Any = None
    blobs: tuple[str, ...] = ()
    is_legacy: bool = False
    index: int = -1

    @property
    def bit(self) -> int:
        """The entry as a member of a bit set. Branches copy and merge such sets at every wake-up."""
        return 1 << self.index


class LoadedEntry(Entry):
    """An entry that can be decoded from JSON."""

    event: AnyEvent
