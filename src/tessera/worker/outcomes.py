"""Values that a handler can return instead of an output, and exceptions with a special meaning."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct, structs

from tessera.core.purposes import Purpose, Subject


class Split(Struct, frozen=True):
    """Return this from a handler to split the task into child tasks.

    The task waits until every child has ended. Its handler then runs again, with the children's outputs in
    `lease.children`.

    After a split, `lease.children` is always truthy, even if there were no children. Test it to tell the
    first run from the second. With no children, the second run starts immediately.

    Attributes:
        children: Up to 10,000 dicts, each with a `brief` (the child's input). See `Tessera.split` for the
            optional keys.

    Example:
        if not lease.children:
            return Split([{"brief": {"page": page}} for page in lease.brief["pages"]])
        return sum(child.output for child in lease.children)
    """

    children: Sequence[Mapping[str, Any]]

    def __post_init__(self) -> None:
        if isinstance(self.children, Iterator):  # a request may have to be repeated
            structs.force_setattr(self, "children", list(self.children))


class Park(Struct, frozen=True):
    """Return this from a handler to make the task wait for input.

    No failure is counted. Once the task is resumed it is claimed again, with the input in `lease.inputs`.

    Attributes:
        reason: The question, or a description of what the task is waiting for.
        resume_within: Resume automatically after this many seconds, with the input `{"timed_out": true}`. By
            default the task waits indefinitely.
        input_schema: A JSON Schema that the input must satisfy.
        purpose: What the answer decides. Applications omit it: it marks Tessera's own questions.
        subject: What a question with a `purpose` is about.

    Example:
        if not lease.inputs:
            return Park("Deploy to production?", input_schema={"type": "boolean"})
    """

    reason: str
    resume_within: float | None = None
    input_schema: Mapping[str, Any] | None = None
    purpose: Purpose | None = None
    subject: Subject | None = None


class Release(Struct, frozen=True):
    """Return this from a handler to put the task back in its queue without counting a failure.

    Attributes:
        delay_seconds: How long to wait before the task can be claimed again.
        pause_seconds: How long to hold back all tasks that use the same resources, for example after a
            provider's rate limit error.
        resource: Pause only this resource. By default, all of the task's resources are paused. If the
            task uses no resources, tasks of the same kind are paused instead.
        reason: Why the task is released, for the worker's log.
    """

    delay_seconds: float = 0
    pause_seconds: float = 0
    resource: str | None = None
    reason: str = ""


class Suspend(Struct, frozen=True):
    """Ends the lease of a durable task that has to wait.

    Attributes:
        fields: The arguments for `update_waits`.
        word: How to report it: as "parked", "split" or "released".
    """

    fields: Mapping[str, Any]
    word: str
    reason: str = "sleeping"  # shown if the task is only delayed


class HandOn(Struct, frozen=True):
    """Ends the lease of a coding task with an event, after which another worker may continue the task.

    Attributes:
        send: Makes the request, given an async store, the task's id and the fencing token. It must be safe to
            repeat, and return an `Advanced`.
        event: The event that it sends, for wrappers of the handler.
        output: The agent's output, if it sends one.
    """

    send: Callable[[Any, str, int], Awaitable[Any]]
    event: Any = None
    output: Any = None


class Stopped(Exception):
    """Raised by `Context.check` and `Context.wait` when the worker is shutting down.

    If a handler lets this exception propagate, the task is released without counting a failure.

    In a durable task function, the next step raises it. There, `except Stopped` catches it, but
    `except Exception` does not.
    """


class Failed(Exception):
    """Raise this from a handler to fail the attempt with this error message. Secrets in it are redacted.

    Any other exception also fails the attempt, but the error message then starts with the exception's class
    name. The task is retried with backoff until it reaches the queue's `max_attempts`.

    If it is raised `from` another exception, the traceback of that cause is stored with the attempt.

    Attributes:
        retry: If False, the task fails permanently (becomes dead). Use this for errors that another attempt
            cannot fix. The task can still be requeued by hand, which also requeues any of its child
            tasks that failed or were cancelled.
    """

    retry = True  # for subclasses that do not call `__init__`

    def __init__(self, *args: object, retry: bool = True) -> None:
        """Create the exception.

        Args:
            *args: The error message.
            retry: False to make the task dead immediately.
        """
        super().__init__(*args)
        self.retry = retry


class Unfit(Exception):
    """Raise this from a handler if this worker is unable to process tasks at all.

    A typical cause is a missing tool. The current task is released without counting a failure. The worker
    then stops, and `Worker.run` raises the exception.
    """
