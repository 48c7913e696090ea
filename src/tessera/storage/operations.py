"""Multi-step operations and their synchronous driver.

A multi-step operation is a generator. It yields steps and receives the result of each: a transaction's
result, the next chunk of the request body, or a computed value. If a step fails, the error is thrown into the
generator. The generator does no I/O itself and holds no transaction between steps, so it can run in a thread
or on an event loop.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, TypeVar

from msgspec import Struct

from tessera.storage.port import Engine, Verb


class VerbStep(Struct, frozen=True):
    """A request to call the function `verb` in a write transaction, with `ask` as its input.

    A multi-step operation yields this object and receives the function's result. The result arrives only
    after the writes are on disk, unless `verb` is marked `provisional`.
    """

    verb: Verb
    ask: Any


class ReadStep(Struct, frozen=True):
    """A request to call the function `verb` in a read-only transaction, with `ask` as its input.

    A multi-step operation yields this object and receives the function's result.
    """

    verb: Verb
    ask: Any


class Work(Struct, frozen=True):
    """Yielded by a multi-step operation to run a blocking or CPU-heavy function off the event loop.

    Set `outside` if the function calls an external service. It then runs in a separate thread pool, so that
    slow calls do not delay queries.
    """

    compute: Callable[[], Any]
    outside: bool = False


class TakeBytes(Struct, frozen=True):
    """Yielded by an upload to get the next chunk of the request body. An empty chunk marks the end."""


class PauseStep(Struct, frozen=True):
    """Yielded by a multi-step operation to sleep for `seconds`."""

    seconds: float


Step = VerbStep | ReadStep | Work | TakeBytes | PauseStep
Answer = TypeVar("Answer")
Operation = Generator[Step, Any, Answer]


def run_steps(
    operation: Operation[Answer],
    engine: Engine,
    caller: object,
    take: Callable[[], Any] = bytes,
    rest: Callable[[float], None] | None = None,
) -> Answer:
    """Run a multi-transaction operation, written as a generator, in this thread. Return its result.

    Args:
        take: Returns the next chunk of the request body, if the operation reads one.
        rest: Sleeps for the given number of seconds. Required if the operation pauses.
    """

    def outcome(step: Step) -> Any:
        if isinstance(step, VerbStep):
            return engine.submit(step.verb, caller, step.ask).result()
        if isinstance(step, ReadStep):
            return engine.read(step.verb, caller, step.ask)
        if isinstance(step, PauseStep):
            assert rest is not None, "this operation needs a sleep function"
            return rest(step.seconds)
        return step.compute() if isinstance(step, Work) else take()

    try:
        step = next(operation)
        while True:
            try:
                value = outcome(step)
            except Exception as error:
                step = operation.throw(error)
            else:
                step = operation.send(value)
    except StopIteration as end:
        return end.value
    finally:
        operation.close()
