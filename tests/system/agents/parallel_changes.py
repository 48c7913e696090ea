"""A real lead that delegates three changes on a feature branch, and has Codex review each."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable

from tests.system.agents import tool_calls
from tests.system.agents.leads import TASK, WAKE, Team
from tests.system.agents.scripts import Call, Say, Script, Steps, report, say
from tests.system.agents.wire import Request

GOAL = "Add these three features in parallel, and have Codex review each one."
FEATURES = ("red", "green", "blue")
REVIEW = "# Review: "  # begins a reviewer's first prompt
TESTS = """\
import unittest
Shop = type("Shop", (unittest.TestCase,), {f"test_{number}": lambda self: None for number in range(212)})
"""


class Features(Team):
    """`command` returns the shell command of an author, given its feature and its latest prompt."""

    def __init__(self, author: str) -> None:
        super().__init__()
        self.author = author
        self.review: str | None = "codex"
        self.features: tuple[str, ...] = FEATURES
        self.command: Callable[[str, str], str] = lambda feature, _: f"echo 'X = 1' > {feature}.py"
        self.home.write("api/Makefile", f"test:\n\ttest ! -e broken\n\t{sys.executable} -B -m unittest\n")
        self.home.write("api/test_shop.py", TESTS)
        self.git("switch", "-c", "feature")
        self.git("add", "Makefile", "test_shop.py")
        self.git("commit", "-m", "Add a check")

    def git(self, *args: str) -> str:
        """Run git as the user, and return its output."""
        return self.home.run("git", *args).strip()

    def of_role(self, role: str) -> list[Request]:
        """Return the model requests of the `lead`, the `author`s or the `reviewer`s."""
        return [request for request in self.model.turns if _role(request) == role]

    def wakes(self) -> list[str]:
        prompts = (prompt for request in self.of_role("lead") for prompt in request.prompts)
        return list(dict.fromkeys(prompt for prompt in prompts if WAKE in prompt))

    def _script_for(self, request: Request) -> Script:
        text = "\n".join(request.prompts)
        if _role(request) == "reviewer":
            review = re.findall(r'\{"review": "(\w+)"', text)[-1]
            return say(json.dumps({"review": review, "decision": "approve", "comment": "It is right."}))
        if _role(request) == "author":
            feature = re.findall(rf"{TASK}: Add (\w+)", text)[0]
            return lambda: self._write(self.command(feature, text))
        return say("Here are the commits.") if WAKE in text else self._delegate_all

    def _delegate_all(self) -> Steps:
        for feature in self.features:
            fields = {"text": f"Add {feature}", "to": self.author, "worktree": "change"}
            yield Call("delegate", fields | ({"review": self.review} if self.review else {}))
        yield Say("Waiting.")

    def _write(self, command: str) -> Steps:
        yield tool_calls.shell(self.author, command)
        yield from report("done", "Added it.")


def _role(request: Request) -> str:
    if any(prompt.startswith(REVIEW) for prompt in request.prompts):
        return "reviewer"
    return "author" if any(prompt.startswith(TASK) for prompt in request.prompts) else "lead"
