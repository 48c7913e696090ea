"""Keep an agent from answering its own questions.

The store recognizes the asker by its API key, and exempts admins. An agent on a store file has no key, so the
stdio server also remembers what its connection has asked.
"""

from __future__ import annotations

import asyncio
from typing import Any

from tessera.core.errors import Forbidden
from tessera.mcp.tool_catalog import Execute, Tool, internal


class OwnQuestions:
    """Runs one agent's operations, except answers to the questions that it asked."""

    def __init__(self, execute: Execute) -> None:
        self._execute = execute
        self._asked: set[tuple[str, str]] = set()  # task ids and texts, known even if a response is lost
        self._in_order = asyncio.Lock()  # or a `park` could run between a `resume` and its check

    async def execute(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Run a tool's operation. Raise `Forbidden` if it answers one of this agent's questions."""
        if tool.row.name not in ("ask", "park", "resume", "answer"):
            return await self._execute(tool, arguments)
        async with self._in_order:
            await self._check(tool, arguments)
            return await self._execute(tool, arguments)

    async def _check(self, tool: Tool, arguments: dict[str, Any]) -> None:
        match tool.row.name:
            case "ask" | "park":
                text = arguments.get("question") or arguments.get("reason")
                self._asked.add((str(arguments.get("task_id")), str(text)))
            case "resume" if self._asked and "task_id" in arguments:
                task = await self._execute(internal("task"), {"task_id": arguments["task_id"]})
                self._refuse_own(task.task_id, task.park_reason)
            case "answer" if self._asked and "question_id" in arguments:
                asked = await self._execute(internal("question"), {"question_id": arguments["question_id"]})
                self._refuse_own(asked.task_id, asked.question)

    def _refuse_own(self, task_id: str, question: str | None) -> None:
        if (task_id, question) in self._asked:
            raise Forbidden(
                "you asked this question, so you cannot answer it",
                next="Do not retry. Tell the user that the question needs an answer, and do other work.",
            )
