"""Functions whose control flow is known. Each `check_` function returns True if it is read correctly.

`self_check` runs this file under another name, because the readers skip Tessera's own frames.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any, Literal

from tessera.durable.history.calls import branch_outline
from tessera.durable.running import control_flow
from tessera.durable.running.control_flow import Ending
from tessera.durable.scheduling.loop_hooks import LOCK_RELEASES
from tessera.worker.activity import frames_of


def check_handlers() -> bool:
    """Distinguish handlers that recover from those that raise the same or another exception."""
    found = []
    try:
        try:
            try:
                _fail()
            finally:
                found.append(control_flow.handler_endings())
        except KeyError as error:
            found.append(control_flow.handler_endings())
            raise error
    except KeyError:
        found.append(control_flow.handler_endings())
    with suppress(ValueError):
        try:
            _fail()
        except KeyError:
            found.append(control_flow.handler_endings())
            if not found:
                raise
            raise ValueError from None
    return found == [
        {Ending.RERAISES},
        {Ending.RERAISES},
        {Ending.RECOVERS},
        {Ending.RERAISES, Ending.UNKNOWN},
    ]


def check_context_managers() -> bool:
    """Determine whether a context manager may suppress an exception."""
    found = []

    class Manager:
        def __enter__(self) -> None: ...

        def __exit__(self, *details: object) -> bool:
            found.append(control_flow.handler_endings())
            return True

        async def __aenter__(self) -> None: ...

        async def __aexit__(self, *details: object) -> Literal[False]:
            found.append(control_flow.handler_endings())
            return False

    @contextmanager
    def generated() -> Iterator[None]:
        try:
            yield
        finally:
            found.append(control_flow.handler_endings())

    async def use() -> None:
        with Manager(), generated():
            async with Manager():
                _fail()

    _run(use())
    return found == [{Ending.RERAISES}, {Ending.RERAISES}, {Ending.UNKNOWN}]


def check_try_blocks() -> bool:
    """Find the `except` block around a running call, and around one that has failed."""
    frame = sys._getframe()
    code = control_flow.read_code(frame.f_code)
    try:
        guards = code.guards(frame.f_lasti)
        is_handling = code.is_handling(frame.f_lasti)
        _fail()
    except KeyError as error:
        failed = error.__traceback__ and code.guards(error.__traceback__.tb_lasti)
    return len(guards) == 1 and failed == guards and not (is_handling or control_flow.is_guarded(frame))


def check_finally_blocks() -> bool:
    """Determine whether a `finally` block has more to do than steps after a call."""
    found: list[bool | None] = []

    class Context:
        continue_as_new = None

        def step(self) -> None:
            found.append(control_flow.has_rest([sys._getframe(1)]))

    context = Context()
    try:
        context.step()
    finally:
        context.step()
        found.append(None)
        context.step()
        context.step()
    return found == [False, True, None, False, False]


def check_unused_results() -> bool:
    """Determine whether a call's result is used, also through `await` and `return`."""
    found = []

    def call() -> Coroutine[Any, Any, int]:
        caller = sys._getframe(1)
        found.append(control_flow.read_code(caller.f_code).discards_result(caller.f_lasti))
        return asyncio.sleep(0, 1)

    async def use() -> int:
        await call()
        abs(await call())
        return await call()

    _run(use())
    return found == [True, False, None]


def check_loops() -> bool:
    """Find the loops around a call, with their current items."""
    found: list[object] = []

    async def call(*items: object) -> object:
        caller = sys._getframe(1)
        loops = control_flow.read_code(caller.f_code).loops(caller.f_lasti)
        found.append([[caller.f_locals[name] for name in names] for names in loops])
        return items

    async def pages() -> AsyncIterator[str]:
        yield "first"

    async def use(left: int) -> None:
        for number, letter in enumerate("a"):
            while left:
                left -= 1
                await call(number, letter)
        async for page in pages():
            await call(page)
        [await call(item) for item in "b"]
        await call()

    _run(use(1))
    return found == [[[0, "a"]], [["first"]], [["b"]], []]


def check_following_steps() -> bool:
    """Determine whether another step follows a call, in a loop and after it."""
    found = []

    class Context:
        async def step(self) -> None:
            found.append(control_flow.is_midway([sys._getframe(1)]))

    async def use(context: Context) -> None:
        for _ in "a":
            await context.step()
            await context.step()
        await context.step()
        await context.step()
        if found:
            await context.step()

    _run(use(Context()))
    return found == [True, False, True, False, False]


def check_variables() -> bool:
    """Find a function's parameters, and the variables that it and its nested functions assign."""

    def counter(total: int, *, step: int) -> Callable[[], None]:
        def add() -> None:
            nonlocal total
            total += step

        return add

    code = control_flow.read_code(counter.__code__)
    return (code.parameters, code.assigned) == (["total", "step"], {"total", "add"})


def check_coroutines() -> bool:
    """Read the arguments of a new coroutine, and the chain of awaits of a suspended one."""

    async def pages() -> AsyncIterator[None]:
        await asyncio.sleep(0)
        yield

    async def branch(item: str) -> None:
        async for _ in pages():
            pass

    coroutine = branch("a")
    with closing(coroutine):
        arguments = [branch_outline(frame) for frame in frames_of(coroutine)]
        coroutine.send(None)
        names = [frame.f_code.co_name for frame in frames_of(coroutine)]
        _run(coroutine)
    return arguments == [["branch", "a"]] and names[:3] == ["branch", "pages", "sleep"]


def check_asyncio_internals() -> bool:
    """Find the private attributes and functions by which the scheduler observes branches."""
    private = vars(asyncio.tasks)
    return (
        {"_fut_waiter", "_exception", "_log_traceback"} <= {*dir(asyncio.Task)}
        and "_children" in private["_GatheringFuture"].__init__.__code__.co_names
        and {*LOCK_RELEASES} <= {*dir(asyncio.Lock), *dir(asyncio.Semaphore)}
        and (sys.version_info < (3, 13) or "_AsCompletedIterator" in private)
    )


def _fail() -> None:
    raise KeyError


def _run(coroutine: Coroutine[Any, Any, object]) -> None:
    """Run a coroutine without an event loop, because the caller may be running one."""
    with suppress(StopIteration):
        while True:
            coroutine.send(None)
