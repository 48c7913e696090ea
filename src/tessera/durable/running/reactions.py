"""Describe what led to a call, and find the exceptions that a failed function did not recover from.

Why: docs/decisions/waits.md#a-retry-from-the-failure-follows-a-plan
"""

from __future__ import annotations

import dis
from collections.abc import Collection, Container, Iterator
from typing import NamedTuple

from tessera.durable.history.calls import Call
from tessera.worker.children import causes


class Reaction(NamedTuple):
    """What led to a call. Unlike a `Call`, this does not keep the inputs in memory.

    Attributes:
        handling: The exception whose handler made the call.
        is_passing: True if that handler cannot recover.
        is_cleanup: True if it handles a cancellation.
        seen: The set of entries that may have led to the call.
        set_aside: The failures among those after which a loop has only moved on to its next items.
        after: The position of the entry that was delivered last before the call.
    """

    handling: BaseException | None
    is_passing: bool
    is_cleanup: bool
    seen: int
    set_aside: int
    after: int

    @classmethod
    def of(cls, call: Call) -> Reaction:
        """Describe a call that is starting, or is receiving its outcome."""
        is_passing = call.passing is not None
        return cls(call.handling, is_passing, call.is_cleanup, call.seen, call.set_aside, call.after)

    def depends_on(self, failures: int) -> int:
        """Return `seen`. If the task has failed with what a loop set aside, leave out all of that."""
        return self.seen & ~self.set_aside if self.set_aside & failures else self.seen

    def handles(self, errors: Container[int]) -> bool:
        """Return True if the call is inside a handler of one of the exceptions with these ids."""
        return self.handling is not None and any(id(each) in errors for each in causes(self.handling))


def unrecovered(
    error: BaseException, recorded: Container[int], passing: Collection[int] = ()
) -> Iterator[BaseException]:
    """Yield an exception and those that it replaced, but not one whose fallback raised it.

    Args:
        error: The exception that has ended the function.
        recorded: The ids of the exceptions that came from calls.
        passing: The ids of the exceptions whose handlers could not have recovered.
    """
    todo = [error]
    found = set()
    while todo:
        each = todo.pop()
        if id(each) in found:
            continue
        found.add(id(each))
        yield each
        todo += each.exceptions if isinstance(each, BaseExceptionGroup) else ()
        todo += filter(None, [each.__cause__])
        if context := each.__context__:
            is_replaced = id(each) not in recorded and _is_raised_by_handler(each, context)
            if is_replaced or id(context) in passing:
                todo.append(context)


def _is_raised_by_handler(error: BaseException, handled: BaseException) -> bool:
    """Return True if `error` comes from a `raise` statement in the function that caught `handled`."""
    last = error.__traceback__
    caught = handled.__traceback__
    while last and last.tb_next:
        last = last.tb_next
    if last is None or caught is None or last.tb_frame is not caught.tb_frame:
        return False
    return last.tb_frame.f_code.co_code[last.tb_lasti] == dis.opmap["RAISE_VARARGS"]
