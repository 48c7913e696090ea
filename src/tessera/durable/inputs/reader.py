"""Collect the inputs of a step: its arguments, and what its function has captured.

A replay compares them with the recorded ones, to notice that a call has changed. Each input gets a *label*,
such as "argument 1", and a `Snapshot` with its *outline*, a copy for hashing. An object that is not plain
data is compared by its *traits*, the attributes that may identify it. `older` objects existed before the run
began.
"""

from __future__ import annotations

import gc
import inspect
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cached_property, partial
from itertools import islice
from types import (
    BuiltinMethodType,
    CodeType,
    FrameType,
    FunctionType,
    MethodType,
    MethodWrapperType,
    ModuleType,
    SimpleNamespace,
)
from typing import Any, Final

from tessera.durable.history.calls import branch_outline
from tessera.durable.inputs.comparison import FUNCTION, Inputs, RunState, Surroundings
from tessera.durable.inputs.objects import Lifetimes, is_own_module
from tessera.durable.inputs.snapshot import GrowingLists, Snapshot, is_simple, name_of, skimmer
from tessera.durable.inputs.traits import outline_of, short_hash, traits_of
from tessera.durable.running import control_flow
from tessera.durable.running.control_flow import stack
from tessera.durable.validation.hints import cells_of

FUNCTIONS_MAX: Final = 32
# The modules that call a task function or resume its coroutines. Frames outside them are not part of a run.
_RUN_STARTERS: Final = ("tessera.durable.running.handler", "asyncio.events", "asyncio.runners")


class InputReader:
    """Reads the inputs of the steps of one run. Create it before the task function is called.

    Safe to use from several threads: its state changes only by single dict and set operations.
    """

    def __init__(self, task_function: Callable[..., Any]) -> None:
        self.run = RunState(task_function)

    def is_shared(self, value: object) -> bool:
        """Return True if an object outlives the run, so that other tasks may use it too."""
        return id(value) in self.run.lifetimes.older

    @cached_property
    def _lists(self) -> GrowingLists:
        return GrowingLists(self.run.lifetimes)

    def of_step(self, function: partial[Any], expected: str = "") -> Inputs:
        """Return the inputs of a step. The code that calls the step must be on the stack.

        If they have the hash `expected`, their long lists are not copied. Only one thread may pass that.
        """
        return (expected and self._confirm(function, expected)) or self._read(function)

    def frames(self) -> list[FrameType]:
        """Return the application's stack frames that belong to the current run, innermost first."""
        return _own_frames(self.run.lifetimes)

    def current_item(self) -> str:
        """Return a hash of the items of the loops and the concurrent branch around the calling code."""
        return _hash_of_items(self.frames(), self.run.lifetimes)

    def _confirm(self, function: partial[Any], expected: str) -> Inputs | None:
        """Read the inputs without copying long lists. Return None if a full reading might differ."""
        oversized = self.run.lifetimes.oversized
        token = skimmer.set(self._lists.read)
        known_count = len(oversized)
        try:
            inputs = self._read(function)
        finally:
            skimmer.reset(token)
        if not self._lists.is_used or (inputs.exact == expected and len(oversized) == known_count):
            return inputs
        while len(oversized) > known_count:
            oversized.popitem()
        return None

    def _read(self, function: partial[Any]) -> Inputs:
        target = function.func
        lifetimes = self.run.lifetimes
        arguments = {f"argument {number}": value for number, value in enumerate(function.args, 1)}
        for keyword in sorted(function.keywords):
            arguments[f"argument `{keyword}`"] = function.keywords[keyword]
        arguments[FUNCTION] = name_of(target)
        captures_nothing = type(target) is FunctionType and not target.__closure__ and not _defaults(target)
        if captures_nothing and all(map(is_simple, arguments.values())):
            return Inputs(arguments, {})
        call = _Call(lifetimes, target)
        variables = {}
        for label, value in arguments.items():
            if not is_simple(value):
                arguments[label] = call.add_argument(label, value)
                if id(value) in lifetimes.variables:
                    variables[label] = f"={lifetimes.variables[id(value)]}"
        if call.objects or not captures_nothing:
            call.add_functions()
        if not (call.captured or call.objects):
            return Inputs(arguments, call.watched, None, variables)
        surroundings = Surroundings(self.run, call.watched, call.captured, call.objects)
        return Inputs(arguments, call.watched, surroundings, variables)


class _Call:
    """Finds what one step can reach. See `Inputs` and `Surroundings` for the attributes."""

    def __init__(self, lifetimes: Lifetimes, function: object) -> None:
        self.watched: dict[str, Snapshot] = {}
        self.captured: dict[str, Any] = {}
        self.objects: dict[str, Any] = {}
        self._lifetimes = lifetimes
        self._functions = [function]

    def add_argument(self, label: str, value: object) -> Any:
        snapshot = self._watch(label, value, is_explicit=True)
        if snapshot.objects or id(value) in self._lifetimes.oversized:
            self.objects[label] = value
        return snapshot.outline

    def add_functions(self) -> None:
        seen: dict[int, object] = {}
        for function in islice(self._functions, FUNCTIONS_MAX):  # the list grows
            if id(function) not in seen:
                seen[id(function)] = function
                with suppress(Exception):  # looking at an arbitrary object can raise anything
                    self._add_callable(function)

    @cached_property
    def frames(self) -> list[FrameType]:
        return _own_frames(self._lifetimes)

    def _add_callable(self, function: Any) -> None:
        if isinstance(function, FunctionType):
            if hasattr(function, "__wrapped__"):
                self._functions.append(function.__wrapped__)
            if is_own_module(function.__globals__.get("__name__"), self._lifetimes.package):
                self._add_closure(function)
        elif isinstance(function, MethodType | BuiltinMethodType | MethodWrapperType):
            if not isinstance(function.__self__, ModuleType | None):
                self._add("self", function.__self__, is_local=True)
        elif function is self._functions[0]:
            self._add("self", function, is_local=True)

    def _add_closure(self, function: FunctionType) -> None:
        """Add a function's captured variables and default arguments, unless they outlive the run."""
        code = function.__code__
        task = self._lifetimes.code
        older = self._lifetimes.older
        scopes = [task, *(frame.f_code for frame in self.frames)] if id(function) not in older else []
        outer = [scope for scope in scopes if scope and _encloses(scope, code)]
        # Unlike a factory's variables, those of a function around the task are the same for all its steps.
        home = code.co_qualname.rpartition(".")[0]
        is_near_task = bool(outer) or (task is not None and task.co_qualname.startswith(f"{home}."))
        for name, cell in cells_of(function).items():
            if is_near_task and id(cell) in older:
                continue
            is_local = any(name not in scope.co_freevars for scope in outer)
            for value in gc.get_referents(cell):  # none if the variable is not assigned yet
                if is_local or id(value) not in older or id(cell) not in older:
                    self._add(name, value, is_local=is_local)
            if name in control_flow.read_code(code).assigned:
                self._watch(self._unique_label(f"*{name}"), cell)
        for name, value in _defaults(function).items() if outer or not is_near_task else ():
            self._add(name, value, is_local=bool(outer))

    def _add(self, name: str, value: Any, *, is_local: bool) -> None:
        """Add a captured value. Plain data of this run is compared whole, and anything else by its traits."""
        if type(value).__module__.startswith("tessera.durable"):
            return
        label = self._unique_label(name)
        snapshot = self._watch(label, value)
        if is_data := is_local and not snapshot.objects and snapshot.is_complete:
            self.captured[label] = snapshot.outline
        # Data that concurrent steps change is compared only by the traits that they leave alone.
        if not is_data or snapshot.classes or isinstance(value, dict):
            self.objects[label] = value

    def _watch(self, label: str, value: object, *, is_explicit: bool = False) -> Snapshot:
        snapshot = self.watched[label] = Snapshot(value, self._lifetimes, is_explicit=is_explicit)
        self._functions += filter(callable, snapshot.objects)
        if not snapshot.is_complete:
            self._lifetimes.oversized[id(value)] = value
        return snapshot

    def _unique_label(self, label: str) -> str:
        """Return a label, with apostrophes added until no other input has it."""
        return self._unique_label(f"{label}'") if label in self.watched else label


def _own_frames(lifetimes: Lifetimes) -> list[FrameType]:
    """Return the application's stack frames that belong to the current run, innermost first."""
    frames: list[FrameType] = []
    end = None
    for frame in stack():
        module = frame.f_globals.get("__name__", "")
        if module in _RUN_STARTERS:
            break
        if is_own_module(module, lifetimes.package):
            frames.append(frame)
        end = len(frames) if frame.f_code.co_flags & inspect.CO_COROUTINE else end
    return frames[:end]  # uvloop has no frames of its own


def _encloses(outer: CodeType, inner: CodeType) -> bool:
    return outer.co_filename == inner.co_filename and inner.co_qualname.startswith(f"{outer.co_qualname}.")


def _defaults(function: FunctionType) -> dict[str, Any]:
    """Return the default arguments of a nested function. Those of other functions are part of the code."""
    code = function.__code__
    if "<" not in code.co_qualname:
        return {}
    names = reversed(code.co_varnames[: code.co_argcount])
    return dict(zip(names, reversed(function.__defaults__ or ()), strict=False)) | (
        function.__kwdefaults__ or {}
    )


def _hash_of_items(frames: list[FrameType], lifetimes: Lifetimes) -> str:
    """Return a hash of the variables of the `for` loops in the application's `frames`, innermost first.

    A concurrent branch counts as a loop over its arguments. Recorded histories fix what is hashed.
    """
    items: list[Any] = []
    identifying: list[Any] = []
    # Without the task function on the stack, the outermost frame is that of a concurrent branch.
    if frames and all(frame.f_code is not lifetimes.code for frame in frames):
        branch = frames[-1]
        items += map(branch.f_locals.get, control_flow.read_code(branch.f_code).parameters)
        identifying += _traits(branch_outline(branch)[1:], lifetimes)
    for frame in reversed(frames):
        for variables in control_flow.read_code(frame.f_code).loops(frame.f_lasti):
            values = list(map(frame.f_locals.get, variables))
            items += values
            identifying += _traits(values, lifetimes)
    items = [item for item in items if id(item) not in lifetimes.variables]
    items = [vars(item) if type(item) is SimpleNamespace else item for item in items]
    data = [Snapshot(item, is_explicit=False).outline for item in items]
    return short_hash([list(map(short_hash, identifying)), data, _traits(items, lifetimes)])


def _traits(values: Iterable[Any], lifetimes: Lifetimes) -> list[Any]:
    traits = traits_of({str(number): value for number, value in enumerate(values)}, lifetimes)
    return [outline_of(traits[label], lifetimes) for label in sorted(traits)]
