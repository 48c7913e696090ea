"""Handle a workflow's calls of coding agents in a test, in place of a team."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import Any

from tessera import models
from tessera.changes.calls import CALL_KIND, CHECK_KIND, CORRECTION, call_in
from tessera.changes.names import LANDING_KIND
from tessera.core.canonical_json import json_text
from tessera.core.documents.plain_json import plain_json
from tessera.testing.functions import fake_call
from tessera.worker import Context, Failed, Worker


class FakeAgents:
    """Gives each prompt the fake's output and a made-up commit, and lets all work land.

    Attributes:
        prompts: The prompts that the agents got, in order.
        landed: The titles of the work that has landed, in order.
    """

    def __init__(self, agent: Any, check: Any, fail: Callable[[AssertionError], object]) -> None:
        """`agent` and `check` are fakes that take a prompt. `fail` receives a mistake in the test."""
        self.prompts: list[str] = []
        self.landed: list[str] = []
        self._agent = agent
        self._check = check
        self._fail = fail
        self._prompt_of: dict[str, str] = {}  # by commit

    def serve(self, worker: Worker) -> None:
        """Add the handlers to a worker, unless its app has tasks of the same names."""
        for kind, handler in (
            (CALL_KIND, self._run),
            (CHECK_KIND, self._run_check),
            (LANDING_KIND, self._land),
        ):
            if kind not in worker._handlers:
                worker.handles(kind)(handler)

    def _run(self, lease: models.Lease, context: Context) -> Any:
        prompt = lease.brief["prompt"]
        commit = _commit(lease.task_id)
        if self._agent is None:
            self._fail(AssertionError("the task runs a coding agent, so pass `fake_agent` to run_task"))
        self.prompts.append(self._prompt_of.setdefault(commit, prompt))
        asked = [each for each in (*call_in(lease.brief).prompts, prompt) if not each.startswith(CORRECTION)]
        try:
            output = fake_call(self._agent, (asked[-1],), {})()
        except Exception as error:
            raise Failed(f"the agent gave up: {error}", retry=False) from error
        is_text = isinstance(output, str) and (
            "```json block" not in prompt or output.startswith(tuple("[{`"))
        )
        answer = output if is_text else f"```json\n{json_text(plain_json(output))}\n```"
        work = {"branch": None} if call_in(lease.brief).is_read_only else {"branch": commit, "commit": commit}
        return {"answer": answer, "task": lease.task_id, "cost_usd": 0, **work}

    def _run_check(self, lease: models.Lease, context: Context) -> Any:
        prompt = self._prompt_of.get((lease.brief["work"] or {}).get("commit", ""), "")
        passed = bool(fake_call(self._check, (prompt,), {})())
        return {"passed": passed, "output": "" if passed else "The fake check fails."}

    def _land(self, lease: models.Lease, context: Context) -> Any:
        self.landed.append(context.handover.title.removeprefix("Land: "))
        return {"landed": _commit(lease.brief["task"])}


def _commit(task_id: str) -> str:
    return hashlib.sha256(task_id.encode()).hexdigest()[:40]
