"""Read a function's control flow: the exception handlers and loops around the calling code.

A step cannot be undone, so before it runs, Tessera must know whether its caller is cleaning up after an
exception or is recovering from it. Code that is not recognised counts as recovering, so that its steps run
as they would in plain Python.

The functions at the top examine the stack. `Code` reads one function's bytecode, and depends on neither names
nor source files.
"""

from __future__ import annotations

import asyncio
import dis
import inspect
import sys
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping
from enum import Enum, auto
from functools import lru_cache
from itertools import dropwhile, takewhile
from types import CodeType, FrameType
from typing import Any, Final

from tessera.worker.children import causes

_RETURNS: Final = ("RETURN_VALUE", "RETURN_CONST")
_EXITS: Final = (*_RETURNS, "RERAISE", "RAISE_VARARGS")
_GOTOS: Final = ("JUMP_FORWARD", "JUMP_BACKWARD", "JUMP_BACKWARD_NO_INTERRUPT")
_AWAIT: Final = (
    "GET_AWAITABLE", "LOAD_CONST", "SEND", "YIELD_VALUE", "RESUME", "JUMP_BACKWARD_NO_INTERRUPT",
    "CLEANUP_THROW", "END_SEND", "LOAD_COMMON_CONSTANT", "PUSH_NULL",
)  # fmt: skip
_CONTEXT_METHODS: Final = ("step", "sleep", "approval", "receive", "call", "map", "enqueue")
_EFFECT_METHODS: Final = ("step", "approval", "call", "map", "enqueue")
_EFFECTS: Final = ("CALL", "STORE_ATTR", "STORE_SUBSCR", "STORE_GLOBAL", "DELETE_ATTR", "DELETE_SUBSCR")
_TARGETS: Final = ("STORE_", "UNPACK_")


def is_cancelling() -> bool:
    """Return True if the caller is handling a cancellation."""
    error = sys.exception()
    errors = [] if error is None else list(causes(error))
    timeouts = [cause.__cause__ for cause in errors if isinstance(cause, TimeoutError)]
    return any(isinstance(cause, asyncio.CancelledError) and cause not in timeouts for cause in errors)


def handler_endings() -> set[Ending]:
    """Return the ways in which the innermost running `except`, `finally` or `with` exit can end."""
    callee: FrameType | None = None
    for frame in stack():
        if package_of(frame) == "tessera":
            continue
        code = read_code(frame.f_code)
        if code.is_handling(frame.f_lasti):
            if not code.is_leaving_with(frame.f_lasti):
                return code.endings(frame)
            if callee and callee.f_code.co_flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR):
                break  # a `contextmanager` that has already caught the exception
            return read_code(callee.f_code).endings(callee) if callee else {Ending.RERAISES}
        if package_of(frame) != "contextlib":
            callee = frame
    return {Ending.RECOVERS}


def is_result_unused() -> bool:
    """Return True if the application discards the result of the call that it is making."""
    for frame in stack():
        if package_of(frame) != "tessera" or frame.f_code.co_flags & inspect.CO_COROUTINE:
            is_unused = read_code(frame.f_code).discards_result(frame.f_lasti)
            if is_unused is not None:
                return is_unused
    return False


def is_guarded(frame: FrameType) -> bool:
    """Return True if the application has an `except` block in `frame` that may recover at this point."""
    is_library = package_of(frame) in ("tessera", "asyncio", "contextlib")
    return not is_library and bool(read_code(frame.f_code).guards(frame.f_lasti))


def is_closing(frame: FrameType) -> bool:
    """Return True if a frame is in `finally` or leaves a `with` block, however it got there."""
    return frame.f_code.co_name in ("__exit__", "__aexit__") or read_code(frame.f_code).is_in_finally(
        frame.f_lasti
    )


def has_rest(frames: list[FrameType]) -> bool:
    """Return True if an exception here would skip code in a `finally` block. `frames` are innermost first."""
    closing = [index for index, frame in enumerate(frames) if is_closing(frame)]
    for frame in frames[: closing[-1] + 1] if closing else ():
        contexts = [name for name, value in frame.f_locals.items() if hasattr(type(value), "continue_as_new")]
        if read_code(frame.f_code).has_rest(frame.f_lasti, contexts):
            return True
    return False


def is_next_item(error: BaseException) -> bool:
    """Return True if the code that caught `error` has entered the same `try` block again, as in a loop."""
    caught = error.__traceback__
    if caught is None or sys.exception() is not None:
        return False
    frame = caught.tb_frame
    code = read_code(caught.tb_frame.f_code)
    return frame in stack() and any(
        handler in code.guards(frame.f_lasti) for handler in code.guards(caught.tb_lasti)[:1]
    )


def is_midway(frames: list[FrameType]) -> bool:
    """Return True if another effect must follow this call before a loop's next item, or the branch's end.

    `frames` are innermost first.
    """
    for frame in frames:
        is_followed = read_code(frame.f_code).is_followed(frame.f_lasti)
        if is_followed is not None:
            return is_followed
    return False


def stack() -> Iterator[FrameType]:
    """Yield the frames of the calling code, innermost first."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        yield frame
        frame = frame.f_back


def package_of(frame: FrameType) -> str:
    """Return the top-level package of the code in a frame."""
    return str(frame.f_globals.get("__name__")).partition(".")[0]


class Ending(Enum):
    """How an exception handler can end."""

    RECOVERS = auto()
    RERAISES = auto()
    UNKNOWN = auto()  # it raises another exception, or is an `__exit__` method that may return True


class Code:
    """The control flow of one function. Positions are offsets in its bytecode.

    Attributes:
        assigned: The variables that the function assigns, also through its nested functions.
    """

    def __init__(self, code: CodeType) -> None:
        bytecode: Any = dis.Bytecode(code)  # its type stub lacks the exception table
        self._instructions: list[dis.Instruction] = list(bytecode)
        self._table = bytecode.exception_entries
        self._next = {index: list(self._successors(index)) for index in range(len(self._instructions))}
        arguments = inspect.getargs(code)
        self.parameters = list(filter(None, (*arguments.args, arguments.varargs, arguments.varkw)))
        self.guards = lru_cache(self._guards)
        self._in_handler = lru_cache(self._find_in_handler)
        self.loops = lru_cache(self._loops)
        self.is_followed = lru_cache(self._is_followed)
        nested = (
            read_code(constant).assigned & {*constant.co_freevars}
            for constant in code.co_consts
            if type(constant) is CodeType
        )
        self.assigned: set[str] = set(_stored(self._instructions)).union(*nested)

    def is_handling(self, offset: int) -> bool:
        """Return True inside a handler: an exception there would leave more handlers than it enters."""
        names = [self._opnames_from(handler)[0] for handler in self._handlers(offset)]
        return names.count("COPY") > names.count("PUSH_EXC_INFO")

    def is_in_finally(self, offset: int) -> bool:
        """Return True inside a `finally` block."""
        return self._in_handler(offset) is not None

    def has_rest(self, offset: int, contexts: Container[str]) -> bool:
        """Return True if the rest of this `finally` block or function does more than use `contexts`."""
        instructions = self._instructions
        start = self._index(self._in_handler(offset) or offset)
        ends = {index for index, each in enumerate(instructions) if each.opname in (*_EXITS, "POP_EXCEPT")}
        statements: list[list[dis.Instruction]] = [[]]
        rest = _reachable(start, self._next, ends)
        for index in sorted(rest, key=lambda index: (index < start, index)):
            statements[-1].append(instructions[index])
            if instructions[index].opname.startswith(("POP_TOP", "POP_JUMP", "STORE_", "DELETE_")):
                statements.append([])
        later = statements[1 : -1 if start in rest else None]  # in a loop, the last one is this call
        return any(_has_effect(each, contexts) for each in later)

    def is_leaving_with(self, offset: int) -> bool:
        """Return True at the call that passes an exception to a context manager."""
        earlier = reversed(self._instructions[: self._index(offset) + 1])
        return next(each.opname for each in earlier if each.opname not in _AWAIT) == "WITH_EXCEPT_START"

    def discards_result(self, offset: int) -> bool | None:
        """Return True if the awaited result of a call is unused, or None if the function returns it."""
        consumer = next((name for name in self._opnames_from(offset)[1:] if name not in _AWAIT), "")
        return None if consumer == "RETURN_VALUE" else consumer == "POP_TOP"

    def endings(self, frame: FrameType) -> set[Ending]:
        """Return the ways in which a frame can leave its current handler, or else its function."""
        return {_ending(frame, *each) for each in self._ends(frame.f_lasti)}

    def _find_in_handler(self, offset: int) -> int | None:
        """Return the same position in the handler of a `finally` block, which is compiled several times."""
        current = self._instructions[self._index(offset)]
        copies = [
            each.offset
            for each in self._instructions
            if (each.opname, each.positions) == (current.opname, current.positions)
        ]
        handlers = (
            each for each in reversed(copies) if self.is_handling(each) and not self.is_leaving_with(each)
        )
        return next(handlers, None) if len(copies) > 1 else None

    def _guards(self, offset: int) -> list[int]:
        """Return the `except` blocks around a position that may recover, innermost first."""
        return [handler for handler in self._handlers(offset) if self._may_recover(handler)]

    def _loops(self, offset: int) -> list[list[str]]:
        """Return the variables of the `for` loops around a position, outermost first."""
        forward = dict[int, list[int]]()
        backward = defaultdict(list)
        loops = []
        heads = set[int]()
        for index, instruction in enumerate(self._instructions):
            forward[index] = [*self._next[index], *map(self._index, self._handlers(instruction.offset))]
            for successor in forward[index]:
                backward[successor].append(index)
        start = self._index(offset)
        while body := sorted(_reachable(start, forward, heads) & _reachable(start, backward, heads)):
            heads.add(body[0])
            inside = [
                instruction
                for index in body
                if (instruction := self._instructions[index]).opname != "EXTENDED_ARG"
            ]
            rest = dropwhile(lambda instruction: not instruction.opname.startswith(_TARGETS), inside)
            variables = _stored(takewhile(lambda instruction: instruction.opname.startswith(_TARGETS), rest))
            if inside[0].opname in ("FOR_ITER", "GET_ANEXT"):
                loops.append(variables)
        return loops

    def _is_followed(self, offset: int) -> bool | None:
        """Return True if every path from a call leads to an effect, or None if one returns first.

        Return False if one reaches the next round of a loop first.
        """
        instructions = self._instructions
        start = self._index(offset)
        effects = {index for index, each in enumerate(instructions) if _loads_effect(each)}
        reached = _reachable(start, self._next, effects)
        following = {successor for index in (start, *reached) for successor in self._next[index]}
        if min(following, default=start) < start:
            return False
        if any(instructions[index].opname in _RETURNS for index in reached):
            return None
        return bool(following & effects)

    def _ends(self, offset: int) -> list[tuple[dis.Instruction, dis.Instruction]]:
        """Return the last two instructions of each path out of the current handler or function."""
        instructions = self._instructions
        start = self._index(offset)
        ends = {
            index
            for index, instruction in enumerate(instructions)
            if instruction.opname in (*_EXITS, "POP_EXCEPT")
        }
        inside = {start} | _reachable(start, self._next, ends)
        return [
            (instructions[index], instructions[end])
            for index in inside
            for end in self._next[index]
            if end in ends
        ]

    def _may_recover(self, handler: int) -> bool:
        """Return True for an `except` block that can end without raising."""
        names = self._opnames_from(handler)
        is_except = names[0] == "PUSH_EXC_INFO" and names[1] != "WITH_EXCEPT_START"
        return is_except and any(end.opname == "POP_EXCEPT" for _, end in self._ends(handler))

    def _successors(self, index: int) -> Iterator[int]:
        instruction = self._instructions[index]
        if instruction.opname not in (*_GOTOS, *_EXITS):
            yield index + 1
        if instruction.opcode in dis.hasjrel and instruction.opname != "END_ASYNC_FOR":  # not a real jump
            yield self._index(instruction.argval)

    def _handlers(self, offset: int) -> Iterator[int]:
        """Yield the offsets of the exception handlers that cover a position, innermost first."""
        while entry := next((row for row in self._table if row.start <= offset < row.end), None):
            offset = entry.target
            yield offset

    def _opnames_from(self, offset: int) -> list[str]:
        """Return the names of the instructions from a position to the end of the function."""
        return [each.opname for each in self._instructions[self._index(offset) :]]

    def _index(self, offset: int) -> int:
        return bisect_right(self._instructions, offset, key=lambda each: each.offset) - 1


read_code: Final = lru_cache(maxsize=1024)(Code)


def _reachable(start: int, edges: Mapping[int, list[int]], barred: Container[int]) -> set[int]:
    """Return the nodes that can be reached from `start` without entering a `barred` one."""
    reached = set[int]()
    todo = [start]
    while todo:
        new = {node for node in edges.get(todo.pop(), ()) if node not in reached and node not in barred}
        reached |= new
        todo += new
    return reached


def _has_effect(statement: list[dis.Instruction], contexts: Container[str]) -> bool:
    """Return True if a statement calls or changes something, unless it calls a method of a task's context."""
    named = (
        instruction
        for instruction in statement
        if instruction.opcode in (*dis.hasname, *dis.haslocal, *dis.hasfree)
    )
    names = [name for instruction in named for name in _variables(instruction)]
    is_step = any(name in contexts for name in names) and any(name in _CONTEXT_METHODS for name in names)
    return (
        bool(names)
        and not is_step
        and any(instruction.opname.startswith(_EFFECTS) for instruction in statement)
    )


def _loads_effect(instruction: dis.Instruction) -> bool:
    """Return True if an instruction begins the call of a method such as `step`."""
    is_method = instruction.opname == "LOAD_METHOD" or "NULL|self" in instruction.argrepr
    return is_method and instruction.argval in _EFFECT_METHODS


def _variables(instruction: dis.Instruction) -> tuple[str, ...]:
    """Return an instruction's variables. Since Python 3.13, it can have two."""
    return instruction.argval if type(instruction.argval) is tuple else (instruction.argval,)


def _stored(instructions: Iterable[dis.Instruction]) -> list[str]:
    stores = (
        instruction
        for instruction in instructions
        if instruction.opname.startswith(("STORE_FAST", "STORE_DEREF"))
    )
    return [
        name
        for instruction in stores
        for name in _variables(instruction)[: instruction.opname.count("STORE_")]
    ]


def _ending(frame: FrameType, operand: dis.Instruction, end: dis.Instruction) -> Ending:
    """Classify the instruction `end` that leaves a handler. `operand` is the one before it."""
    if end.opname == "POP_EXCEPT":
        return Ending.RECOVERS
    reraises = True
    if end.opname in _RETURNS:
        value = end if end.opname == "RETURN_CONST" else operand
        if value.opname == "LOAD_COMMON_CONSTANT":  # its argument is an index into a private table
            reraises = value.argrepr in ("None", "False", "''")
        else:
            reraises = (value.opcode in dis.hasconst or value.opname == "LOAD_SMALL_INT") and not value.argval
    elif end.opname == "RAISE_VARARGS" and end.arg:
        is_variable = end.arg == 1 and operand.opcode in (*dis.haslocal, *dis.hasfree)
        reraises = is_variable and frame.f_locals.get(_variables(operand)[-1]) is sys.exception()
    return Ending.RERAISES if reraises else Ending.UNKNOWN
