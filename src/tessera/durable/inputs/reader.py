"""Collect the inputs of a step: its arguments, and what its function has captured."""

from __future__ import annotations

import asyncio
import gc
import logging
import re
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property, partial
from itertools import count, islice
from types import BuiltinMethodType, FrameType, FunctionType, MethodType, MethodWrapperType, ModuleType
from typing import Any, Final

from tessera.durable.inputs.comparison import Inputs, Surroundings
from tessera.durable.inputs.dataflow import MEASUREMENT, incidental_variables
from tessera.durable.inputs.lifetimes import (
    Lifetimes,
    encloses,
    loop_items,
    names_in,
    run_frames,
)
from tessera.durable.inputs.objects import CREDENTIAL, SCALARS, cells_of, is_own_module
from tessera.durable.inputs.snapshot import Snapshot, hash_of, is_simple, name_of
from tessera.durable.inputs.traits import TRAIT_CHARS, traits_of

FUNCTIONS_MAX: Final = 32
RECENT_OBJECTS_MAX: Final = 32
_log = logging.getLogger("tessera.worker")


class InputReader:
    """Reads the inputs of the steps of one run. Create it before the task function is called.

    Safe to use from several threads: its state changes only by single dict and set operations.
    """

    def __init__(self, task_function: Callable[..., Any]) -> None:
        self._lifetimes = Lifetimes(task_function)
        self._first_calls: dict[tuple[str, str], tuple[dict[str, Any], dict[str, str], set[str]]] = {}
        self._first_uses: dict[int, tuple[int, Snapshot]] = {}

    def is_shared(self, value: object) -> bool:
        """Return True if an object outlives the run, so that other tasks may use it too."""
        return id(value) in self._lifetimes.older

    def of_step(self, name: str, function: partial[Any]) -> Inputs:
        """Return the inputs of a step. The code that calls the step must be on the stack."""
        target = function.func
        explicit = {f"argument {number}": value for number, value in enumerate(function.args, 1)}
        for keyword in sorted(function.keywords):
            explicit[f"argument `{keyword}`"] = function.keywords[keyword]
        explicit["the function"] = name_of(target)
        is_bare = type(target) is FunctionType and not target.__closure__ and not _defaults(target)
        if is_bare and all(map(is_simple, explicit.values())):
            return Inputs(explicit)
        call = _Call(self._lifetimes, target)
        for label, value in explicit.items():
            if not is_simple(value):
                explicit[label] = call.add_argument(label, value)
        is_only_data = is_bare and not call.owners
        inputs = Inputs(explicit, call.around if is_only_data else call.complete())
        for label, snapshot in call.around.watched.items():
            if snapshot.before or snapshot.plain:
                branch, first = self._first_use(snapshot)
                if first is not snapshot and branch != _branch():
                    call.around.shared[label] = hash_of(first.outline) != hash_of(snapshot.outline)
        if call.around.traits:
            self._compare_with_first((name, inputs.digest), call)
        return inputs

    def _first_use(self, snapshot: Snapshot) -> tuple[int, Snapshot]:
        """Return the branch that first gave a recently used object to a step, and the object's state then."""
        uses, key = self._first_uses, id(snapshot.value)
        first = uses[key] = uses.pop(key, (_branch(), snapshot))
        if len(uses) > 2 * RECENT_OBJECTS_MAX:
            for oldest in list(uses)[:-RECENT_OBJECTS_MAX]:
                uses.pop(oldest, None)
        return first

    def _compare_with_first(self, key: tuple[str, str], call: _Call) -> None:
        """Note the traits in which different objects vary among calls that look the same otherwise."""
        around = call.around
        owners, traits, telling = self._first_calls.setdefault(key, (call.owners, around.traits, set()))
        for label, value in around.traits.items():
            root = label.partition(".")[0]
            if traits.get(label, value) != value and owners[root] is not call.owners[root]:
                telling.add(label)
        around.telling = telling


class _Call:
    """Builds the `Surroundings` of one step."""

    def __init__(self, lifetimes: Lifetimes, function: object) -> None:
        self.around = Surroundings(lifetimes, function=function)
        self.owners: dict[str, Any] = {}  # the objects and closure cells that have traits
        self._soft: dict[str, Any] = {}
        self._lifetimes, self._functions = lifetimes, [function]

    def add_argument(self, label: str, value: object) -> Any:
        snapshot = self._watch(label, value, is_explicit=True)
        if snapshot.objects or id(value) in self._lifetimes.oversized:
            self._soft[label] = self.owners[label] = value
        return snapshot.outline

    def complete(self) -> Surroundings:
        seen: dict[int, object] = {}
        for function in islice(self._functions, FUNCTIONS_MAX):  # the list grows
            if id(function) not in seen:
                seen[id(function)] = function
                with suppress(Exception):  # looking at an arbitrary object can raise anything
                    self._add_callable(function)
        around = self.around
        around.read_traits = partial(traits_of, self._soft, self._lifetimes)
        around.traits = around.read_traits()
        if around.traits and (items := loop_items(self._frames)):
            traits = traits_of(dict(zip(map(str, count()), items, strict=False)), self._lifetimes)
            around.item = hash_of(traits)[:TRAIT_CHARS]
        return around

    @cached_property
    def _frames(self) -> list[FrameType]:
        return run_frames()

    def _add_callable(self, function: Any) -> None:
        if isinstance(function, FunctionType):
            if hasattr(function, "__wrapped__"):
                self._functions.append(function.__wrapped__)
            if is_own_module(function.__globals__.get("__name__"), self._lifetimes.package):
                self._add_closure(function)
        elif isinstance(function, MethodType | BuiltinMethodType | MethodWrapperType):
            if not isinstance(function.__self__, ModuleType | None):
                self._add("self", function.__self__, function.__self__, is_local=True)
        elif function is self._functions[0]:
            self._add("self", function, function, is_local=True)

    def _add_closure(self, function: FunctionType) -> None:
        code, task, older = function.__code__, self._lifetimes.code, self._lifetimes.older
        scopes = [task, *(frame.f_code for frame in self._frames)] if id(function) not in older else []
        outer = [scope for scope in scopes if scope and encloses(scope, code)]
        # Unlike a factory's variables, those of a function around the task are the same for all its steps.
        home = code.co_qualname.rpartition(".")[0]
        is_near_task = bool(outer) or (task is not None and task.co_qualname.startswith(f"{home}."))
        for name, cell in cells_of(function).items():
            owners = [scope for scope in outer if name in scope.co_cellvars]
            is_constant = bool(owners) and name not in names_in(code).assigned
            is_incidental = is_constant and all(name in incidental_variables(scope) for scope in owners)
            if is_incidental or (is_constant and MEASUREMENT.search(name)):  # not compared, but it can change
                for value in gc.get_referents(cell):
                    self._watch(self._unused(name), value)
                continue
            if is_near_task and id(cell) in older:
                continue
            is_local = any(name not in scope.co_freevars for scope in outer)
            for value in gc.get_referents(cell):  # none if the variable is not assigned yet
                if is_local or id(value) not in older or id(cell) not in older:
                    self._add(name, value, cell, is_local=is_local)
            if name in names_in(code).assigned:
                self._watch(self._unused(f"*{name}"), cell)
        for name, value in _defaults(function).items() if outer or not is_near_task else ():
            self._add(name, value, function, is_local=bool(outer))

    def _add(self, name: str, value: Any, holder: object, *, is_local: bool) -> None:
        is_scalar = type(value) in SCALARS
        if type(value).__module__.startswith("tessera.durable") or (is_scalar and _is_key(name)):
            return
        snapshot = self._watch(label := self._unused(name), value)
        if is_data := is_local and not snapshot.objects and snapshot.is_complete:
            self.around.captured[label] = snapshot.outline
        # Data that the step changes is compared only by the traits that it leaves alone.
        if not is_data or snapshot.classes or isinstance(value, dict):
            self._soft[label], self.owners[label] = value, holder if is_scalar else value

    def _watch(self, label: str, value: object, *, is_explicit: bool = False) -> Snapshot:
        snapshot = self.around.watched[label] = Snapshot(value, self._lifetimes, is_explicit=is_explicit)
        self._functions += filter(callable, snapshot.objects)
        if not snapshot.is_complete and id(value) not in self._lifetimes.oversized:
            self._lifetimes.oversized[id(value)] = value
            _log.warning(
                "A step uses %r, which is too large to check. A replay will not repeat changes that the "
                "step makes inside it. Pass the step only the data that it needs",
                label,
            )
        return snapshot

    def _unused(self, label: str) -> str:
        return self._unused(f"{label}'") if label in self.around.watched else label


def _is_key(name: str) -> bool:
    """Return True if a variable is named like a credential. A `token` may as well be a word or a cursor."""
    return bool(CREDENTIAL.search(name)) and not re.fullmatch(r"(\w*(page|next)_)?token", name)


def _defaults(function: FunctionType) -> dict[str, Any]:
    """Return the default arguments of a nested function. Those of other functions are part of the code."""
    code = function.__code__
    if "<" not in code.co_qualname:
        return {}
    names = reversed(code.co_varnames[: code.co_argcount])
    return dict(zip(names, reversed(function.__defaults__ or ()), strict=False)) | (
        function.__kwdefaults__ or {}
    )


def _branch() -> int:
    return id(asyncio.current_task()) if asyncio._get_running_loop() else threading.get_ident()
