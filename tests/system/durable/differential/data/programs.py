"""Generate a task function whose steps capture and change data."""

from __future__ import annotations

import re
from itertools import count
from random import Random
from typing import NamedTuple, TypeVar

from tests.system.durable.differential.programs import Lines, indent

T = TypeVar("T")
IMPORTS = """\
import asyncio, bisect, heapq, operator, time, uuid
from collections import Counter, deque
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
"""
VOLATILE = ["time.perf_counter_ns()", "datetime.now()", "uuid.uuid4()", "uuid.uuid4().hex"]


class Change(NamedTuple):
    """A way to change a value. In each template, `@` stands for the value."""

    initial: str
    statement: str
    exact: str = "list(@)"
    unordered: str = "sorted(@)"  # the same whatever the order of the changes


CHANGES = [
    Change("[]", "@.append(item)"),
    Change("['z']", "heapq.heappush(@, item)"),
    Change("list('abcdefghij')", "heapq.heappop(@)"),
    Change("['z']", "bisect.insort(@, item)"),
    Change("[]", "operator.iadd(@, [item])"),
    Change("{}", "operator.setitem(@, item, 1)"),
    Change("{}", "@[item] = 1"),
    Change("deque()", "@.appendleft(item)"),
    Change("set()", "@.add(item)", "sorted(@)"),
    Change("Counter()", "@.update('x')", "@.total()", "@.total()"),
    Change("10", "@ -= 1", "@", "@"),
    Change("0", "@ += 1", "@", "@"),
    Change("''", "@ += item", "@"),
]


class DataProgram:
    """The program for one seed. Each `item` is a unique text, and `outside.ask(item)` is a paid call.

    Attributes:
        shares_changes: Steps change data that other running code might change too, so a replay may stop.
        is_ambiguous: A new item can take the place of a recorded one, so a replay may stop.
        is_volatile: Steps capture a time or a new id, so a replay stops until an operator accepts that.
    """

    def __init__(self, seed: int) -> None:
        self.seed, self._random, self._numbers = seed, Random(seed), count(1)
        self.is_async = self._random.random() < 0.65
        self.shares_changes = self.is_ambiguous = self.has_threads = False
        self.is_volatile = seed % 4 == 0
        self._definitions = ["async def ask(item, *details):", "    return await outside.ask(item)"]
        weights = {self.each_item: 5, self.changes: 6, self.separate_changes: 1, self.library_step: 1}
        weights |= {self.single: 1, self.polling: 0.3, self.clean_up: 2}
        body = ["results = []"]
        for kind in self._random.choices(list(weights), list(weights.values()), k=self._pick(1, 1, 2, 3)):
            body += kind() + (self._wait() if self._chance(0.15) else [])
        body += [*self._wait(), "return results"]
        source = "\n".join([IMPORTS, *self._definitions, "async def main(context):", *indent(body), ""])
        self.source = source if self.is_async else re.sub("async |await ", "", source)

    def single(self) -> Lines:
        """A step that captures a time or a new id."""
        stamp, item = self._stamp(), self._name("item")
        lines = self._pick([f"stamp = {stamp}", f"item = {item!r}"], [f"stamp, item = {stamp}, {item!r}"])
        return [*lines, f"results.append({self._step('lambda: ask(item, stamp)')})"]

    def polling(self) -> Lines:
        """Steps that differ only in a time or a new id."""
        step = self._step("lambda: ask(outside.current, stamp)")
        body = [f"stamp = {self._stamp()}", "outside.select(item)", f"results.append({step})"]
        return [f"for item in {self._items()}:", *indent(body)]

    def each_item(self) -> Lines:
        """Steps that differ in an argument, a captured variable or `self`. Replays may reorder them."""
        stamp = [f"stamp = {self._stamp()}"]
        before, body = self._pick(([], []), ([], []), (stamp, []), ([], stamp))
        body = [line.replace("'stamp'", "f'stamp {item}'") for line in body]  # the items may be reordered
        details = ", stamp" if before or body else ""
        call = self._pick("ask, item", "ask, item=item", f"lambda item=item: ask(item{details})")
        if self._chance(0.35):
            call = f"lambda: ask(item{details})"
        elif self._chance(0.6):
            method = ["async def send(self):", "    return await ask(self.content)"]
            owner = self._class(method)
            body = [*body, f"owner = {owner}(item{details})"]
            calls = ["owner.send", f"lambda: ask(owner.content{details})"]
            call = self._pick(*calls, *([] if details else [f"{owner}.send, owner"]))
        items, is_concurrent = self._items(), self._chance(0.45)
        if call.startswith(("lambda", "owner")) and self._chance(0.15):
            self.is_ambiguous = True  # a new item can then arrive at the place of a recorded one
            items = f"outside.shuffled({items})"
        elif self._chance(0.6):
            items = f"outside.shuffled_when_done({items})"
        body = [*body, f"reply = {self._step(call)}"]
        if self._chance(0.2):
            body.append(self._step("ask, reply", "reply"))
        return before + (self._concurrently(items, body) if is_concurrent else self._in_turn(items, body))

    def changes(self) -> Lines:
        """Steps that change one value, as an argument, a captured variable or a part of `self`."""
        change, is_concurrent = self._pick(*CHANGES), self._chance(0.3)
        lines, call, value = self._changing_step(change)
        if is_concurrent:
            self.shares_changes = True
            lines += self._concurrently(self._items(), [f"reply = {self._step(call)}"])
            return [*lines, f"results.append({change.unordered.replace('@', value)})"]
        failure = self._pick("", "", "", "", "flaky", "broken")
        body = [f"reply = {self._step(call)}"]
        if failure == "broken":
            body = ["try:", *indent(body), "except ConnectionError:", "    reply = 'failed'"]
        if self._chance(0.25):
            body.append(change.statement.replace("@", value))
        if self._chance(0.15):
            body += self._wait()
        body.append(f"results.append({change.exact.replace('@', value)})")
        return lines + self._in_turn(self._items(failure), body)

    def separate_changes(self) -> Lines:
        """Concurrent steps that each change a value of their own."""
        change = self._pick(*CHANGES)
        lines, call, value = self._changing_step(change)
        reply = f"reply = [{self._step(call)}, {change.exact.replace('@', value)}]"
        lines = self._concurrently(self._items(), [*lines, reply])
        self.shares_changes |= "thread" in "".join(lines).lower()  # the order of the branches is not recorded
        return lines

    def library_step(self) -> Lines:
        """Steps whose function is not Python code."""
        call = self._pick("heapq.heappush, values", "bisect.insort, values", "values.append")
        step = f"await context.step({self._name('step')!r}, {call}, item)"
        return ["values = ['z']", f"for item in {self._items()}:", f"    {step}", "results.append(values)"]

    def clean_up(self) -> Lines:
        """A step that fails, and a step that cleans up or replaces it."""
        handler, failure, end = self._pick(
            ("finally:", "flaky", []),
            ("except Exception:", "flaky", ["raise"]),
            ("except ConnectionError:", "broken", []),
        )
        first, second = (
            f"results.append({self._step(f'ask, {item!r}', repr(item))})"
            for item in (self._name(failure), self._name("item"))
        )
        return ["try:", *indent([first]), handler, *indent([second, *end])]

    def _changing_step(self, change: Change) -> tuple[Lines, str, str]:
        """Return the lines that create a value, the call that changes it, and an expression for it."""

        def body(value: str) -> Lines:
            statements = [change.statement.replace("@", value), "reply = await ask(item)"]
            return indent([*self._random.sample(statements, 2), "return reply"])

        holder = self._pick("variable", "dict", "object", "self")
        if holder == "self":
            owner = self._class(["async def work(self, item):", *body("self.content")])
            call = self._pick("shared.work, item", "lambda: shared.work(item)")
            return [f"shared = {owner}({change.initial})"], call, "shared.content"
        initial, value, function = change.initial, "shared", self._name("work")
        if holder == "dict":
            initial, value = f"{{'entry': {initial}}}", "shared['entry']"
        elif holder == "object":
            initial, value = f"{self._class([])}({initial})", "shared.content"
        lines = [f"shared = {initial}"]
        is_assigned = holder == "variable" and change.statement.startswith("@ ")
        if is_assigned or self._chance(0.4):
            lines += [f"async def {function}(item):", *["    nonlocal shared"] * is_assigned, *body(value)]
            return lines, f"{function}, item", value
        self._definitions += [f"async def {function}(item, shared):", *body(value)]
        call = self._pick("@, item, shared", "@, item, shared=shared", "lambda: @(item, shared)")
        return lines, call.replace("@", function), value

    def _class(self, method: Lines) -> str:
        name = self._name("Owner")
        fields = ["content: object", "extra: object = None"]
        constructor = [
            "def __init__(self, content, extra=None):",
            "    self.content, self.extra = content, extra",
        ]
        decorator, members = self._pick((["@dataclass"], fields), ([], constructor))
        self._definitions += [*decorator, f"class {name}:", *indent(members + method)]
        return name

    def _in_turn(self, items: str, body: Lines) -> Lines:
        loop = [f"for item in {items}:", *indent([*body, "replies.append([item, reply])"])]
        return ["replies = []", *loop, "results.append(sorted(replies))"]

    def _concurrently(self, items: str, body: Lines) -> Lines:
        branch, lines = self._name("branch"), []
        if self.is_async and self._chance(0.2):
            body = ["await asyncio.to_thread(len, item)", *body]
        if self.is_async and self._chance(0.4):
            lines = [f"semaphore = asyncio.Semaphore({self._pick(1, 2, 2)})"]
            body = ["async with semaphore:", *indent(body)]
        lines += [f"async def {branch}(item):", *indent([*body, "return [item, reply]"])]
        coroutines = f"[{branch}(item) for item in {items}]"
        if not self.is_async:
            self.has_threads = True
            lines += [
                "with ThreadPoolExecutor(2) as pool:",
                f"    replies = list(pool.map({branch}, {items}))",
            ]
        elif self._chance(0.5):
            lines.append(f"replies = await asyncio.gather(*{coroutines})")
        else:
            lines.append(f"replies = [await first for first in asyncio.as_completed({coroutines})]")
            lines.append(
                f"results.append(replies == await context.step({self._name('join')!r}, list, replies))"
            )
        return [*lines, "results.append(sorted(replies))"]

    def _step(self, call: str, item: str = "item") -> str:
        return f"outside.received({item}, await context.step({self._name('step')!r}, {call}))"

    def _stamp(self) -> str:
        stamp = self._pick(*VOLATILE)
        return stamp if self.is_volatile else f"await context.step('stamp', lambda: {stamp})"

    def _wait(self) -> Lines:
        return [self._pick("await context.approval('Continue?')", "await context.sleep(3600)")]

    def _items(self, failure: str = "") -> str:
        items = [self._name(failure or "item"), *(self._name("item") for _ in range(self._pick(1, 2, 2, 3)))]
        self._random.shuffle(items)
        return repr(items)

    def _name(self, kind: str) -> str:
        return f"{kind}{next(self._numbers)}"

    def _pick(self, *choices: T) -> T:
        return self._random.choice(choices)

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability
