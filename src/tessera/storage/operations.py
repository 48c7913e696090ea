"""What an act is made of, and who carries it out.

An act is a generator. It yields steps and is sent what came of each: a verb's answer, the next bytes of the
request's body, a computation's result; a step that is refused is thrown into it. So it knows no engine, no
socket, no clock and no thread, and between two of its steps nobody waits for it.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, TypeVar

from msgspec import Struct

from tessera.storage.port import Engine, Verb


class VerbStep(Struct, frozen=True):
    """Run a verb in a transaction; its answer is durable."""

    verb: Verb
    ask: Any


class ReadStep(Struct, frozen=True):
    """Run a verb that only reads."""

    verb: Verb
    ask: Any


class Work(Struct, frozen=True):
    """Compute something that would hold up an event loop; `outside` if it may wait some seconds for somebody
    outside of this machine.
    """

    compute: Callable[[], Any]
    outside: bool = False


class TakeBytes(Struct, frozen=True):
    """Take the body's next bytes, as many as come; none means its end."""


class PauseStep(Struct, frozen=True):
    """Go on after so many seconds: something else has to happen first."""

    seconds: float


Step = VerbStep | ReadStep | Work | TakeBytes | PauseStep
Answer = TypeVar("Answer")
Operation = Generator[Step, Any, Answer]


def carry_out(
    act: Operation[Answer],
    engine: Engine,
    caller: object,
    take: Callable[[], Any] = bytes,
    rest: Callable[[float], None] | None = None,
) -> Answer:
    """Take an act's steps in this thread; `take` gives the body's next bytes, `rest` sleeps. Returns its
    answer.
    """

    def outcome(step: Step) -> Any:
        if isinstance(step, VerbStep):
            return engine.submit(step.verb, caller, step.ask).result()
        if isinstance(step, ReadStep):
            return engine.read(step.verb, caller, step.ask)
        if isinstance(step, PauseStep):
            assert rest is not None, "this act rests: say how"
            return rest(step.seconds)
        return step.compute() if isinstance(step, Work) else take()

    try:
        step = next(act)
        while True:
            try:
                came = outcome(step)
            except Exception as error:
                step = act.throw(error)
            else:
                step = act.send(came)
    except StopIteration as end:
        answer: Answer = end.value
        return answer
    finally:
        act.close()
