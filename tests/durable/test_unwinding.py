"""Which steps in exception handlers wait for the last attempt. None of these programs has a source file."""

import re
from textwrap import indent

import pytest

PRELUDE = """
from contextlib import AsyncExitStack, asynccontextmanager, suppress as ignoring
from tessera.worker import Failed

class Declined(Exception): pass

async def flow(context):
    async def do(name):
        return await context.step(name, effect, name)

    async def attempt(name):
        try: await do(name)
        except Exception: pass

    class Noting:
        def __init__(self, swallows=False): self.swallows = swallows
        async def __aenter__(self): pass
        async def __aexit__(self, *error):
            await do("b")
            return self.swallows

    class Closing(Noting):
        async def __aexit__(self, *error):
            self.receipt = await do("b")

    @asynccontextmanager
    async def forgiving():
        try: yield
        except OSError: pass
        receipt = await do("b")
"""
TRY = 'try: await do("a")\n'
EXCEPT = TRY + "except OSError as error:\n    "


def with_fallback(body):
    return f'try:\n{indent(body, "    ")}\nexcept Declined: await do("c")'


# The step "a" always fails. Each program has the effects that its three attempts cause.
PROGRAMS = {
    "finally": (TRY + 'finally: x = await do("b")', "aaab"),
    "loop in finally": (TRY + 'finally:\n    for name in "bc": await do(name)', "aaabc"),
    "comprehension in finally": (TRY + 'finally: [await do(name) for name in "bc"]', "aaabc"),
    "best effort": (TRY + 'finally: await attempt("b"); await attempt("c")', "aaabc"),
    "with in finally": (TRY + 'finally:\n    with ignoring(KeyError): await do("b")', "aaab"),
    "assertion in finally": (TRY + 'finally: assert await do("b")', "aaab"),
    "raise": (EXCEPT + 'x = await do("b"); raise', "aaab"),
    "raise by name": (EXCEPT + 'x = await do("b"); raise error', "aaab"),
    "except star": (TRY + 'except* OSError: await do("b"); raise', "aaab"),
    "wrapped": (EXCEPT + 'await do("b"); await do("c"); raise Declined from error', "aaabc"),
    "wrapped after a sleep": (EXCEPT + 'await do("b"); await context.sleep(1); raise Declined', "aaab"),
    "wrapped after a child": (EXCEPT + 'await context.call(child, "b"); raise Declined', "aaab"),
    "retryable": (EXCEPT + 'await do("b"); raise Failed("retry=False")', "aaab"),
    "final": (EXCEPT + 'again = False; await do("b"); raise Failed("no", retry=again)', "ab"),
    "fallback": (EXCEPT + 'await do("b")', "ab"),
    "conditional raise": (EXCEPT + 'if not await do("b"): raise', "ab"),
    "outer fallback": (with_fallback(EXCEPT + 'await do("b"); raise Declined'), "abc"),
    "outer fallback with a result": (with_fallback(EXCEPT + 'raise Declined(await do("b"))'), "abc"),
    "suppressed": (
        "with ignoring(Declined):\n" + indent(EXCEPT + 'await do("b"); raise Declined', " "),
        "ab",
    ),
    "loop until done": (EXCEPT + 'while "b" not in effects: await do("b")\n    raise Declined', "ab"),
    "exit": ('async with Closing(): await do("a")', "aaab"),
    "exit returns False": ('async with Noting(): await do("a")', "aaab"),
    "exit returns True": ('async with Noting(True): await do("a")\nawait do("c")', "abc"),
    "generator swallows": ('async with forgiving(): await do("a")\nawait do("c")', "abc"),
    "exit stack": ('async with AsyncExitStack() as s: s.push_async_callback(do, "b"); await do("a")', "aaab"),
    "collected": (
        'for name in "ab":\n    try: await do(name)\n    except OSError as error: kept = error\nraise kept',
        "abaa",
    ),
}


@pytest.mark.costly
@pytest.mark.parametrize("is_async", [True, False], ids=["async", "sync"])
@pytest.mark.parametrize(("body", "effects"), PROGRAMS.values(), ids=PROGRAMS)
def test_only_cleanup_waits_for_the_last_attempt(pipeline, body, effects, is_async):
    @pipeline.child
    def child(name: str):
        pipeline.effect(name)

    source = PRELUDE + indent(body, "    ")
    if not is_async:
        source = re.sub("push_async_|[aA]sync ?|await |(?<=__)a", "", source)
    module = {"__name__": "program", "effect": pipeline.effect, "effects": pipeline.effects, "child": child}
    exec(source, module)
    pipeline.failures["a"] = 9
    pipeline.start(module["flow"])
    pipeline.finish()

    assert "".join(pipeline.effects) == effects
