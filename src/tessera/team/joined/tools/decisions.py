"""Keep an agent from deciding what is meant for a person, whichever of its tools it calls.

The store cannot do this, because an agent often has its user's rights.

`tool.row` is the operation behind a tool. A *parked* task waits for the answer to a question, and `resume`
gives that answer. A *joined* agent takes tasks from the queues of its session.

Why: docs/decisions/questions.md#agents-answer-only-ordinary-questions
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

from tessera.changes.lookups import coding_queues
from tessera.changes.names import LIMITS_QUEUE, helper_queues
from tessera.core.errors import Forbidden, InvalidState, NotFound
from tessera.core.limits import PAGE_MAX
from tessera.core.names import TEAM_QUEUE
from tessera.core.purposes import SENDER_MAY_ANSWER, is_for_person
from tessera.core.task_addresses import is_reserved, recipient_of, sender_of
from tessera.library import Tessera
from tessera.mcp.tool_catalog import Tool, internal
from tessera.models import Question, TaskView
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.leases.agent_session import AgentSession


async def execute(agent: AgentSession, session: JoinedSession, tool: Tool, arguments: dict[str, Any]) -> Any:
    """Run a tool's operation for `agent`. Raise `Forbidden` if it would decide in a person's place."""
    if tool.row.reads or tool.row.name == "note":
        return await agent.execute(tool, arguments)
    tool.ask(arguments)  # rejects invalid arguments
    if tool.row.name == "resume":
        return await _resume(agent, session, tool, arguments)
    if tool.row.name == "answer":
        question = await agent.execute(internal("question"), {"question_id": arguments["question_id"]})
        if await _is_for_person(agent, question):
            raise Forbidden(
                "only a person may answer this question",
                next=f"Show it to the user, then call answer with only question_id {question.question_id}, "
                "which asks them.",
            )
    for queue in await _queues(agent, arguments) - {*session.member.queues}:
        if queue == TEAM_QUEUE and queue in await asyncio.to_thread(coding_queues, session.store()):
            raise Forbidden(f"only started agents work in the queue {queue}", next="Use delegate's worktree.")
        if queue == LIMITS_QUEUE or await asyncio.to_thread(_is_helper_queue, session.store(), queue):
            raise Forbidden(
                f"only the team works on the tasks of the queue {queue}, which hold people's approvals",
                next="Do not retry. If one of them waits for the user, ask them to run: tessera answer",
            )
    if any(map(is_reserved, await _addresses(agent, arguments))):
        raise Forbidden(
            "only the team works on the tasks of its merge queue, which hold people's approvals",
            next="Do not retry. If one of them waits for the user, ask them to run: tessera answer",
        )
    return await agent.execute(tool, arguments)


async def execute_unjoined(agent: AgentSession, tool: Tool, arguments: dict[str, Any]) -> Any:
    """Run a tool's operation for an agent that has joined no queue, unless it answers for a person."""
    for asked in await _answered_by(agent, tool, arguments):
        if await _is_for_person(agent, asked):
            raise Forbidden(
                "only a person may answer this question",
                next=f"Show it to the user, who can run `tessera answer {asked.question_id}` in a terminal.",
            )
    return await agent.execute(tool, arguments)


async def _answered_by(agent: AgentSession, tool: Tool, arguments: dict[str, Any]) -> list[Question]:
    """Return the questions that a tool call may answer."""
    if tool.row.name not in ("answer", "resume"):
        return []
    tool.ask(arguments)  # rejects invalid arguments
    if tool.row.name == "answer":
        return [await agent.execute(internal("question"), {"question_id": arguments["question_id"]})]
    request = {"task_id": arguments["task_id"], "open": True, "limit": PAGE_MAX}
    return [
        question
        for question in (await agent.execute(internal("questions"), request)).questions
        if question.park
    ]


async def _is_for_person(agent: AgentSession, question: Question) -> bool:
    if question.purpose not in SENDER_MAY_ANSWER:
        return is_for_person(question.purpose, question.subject)
    task = await agent.execute(internal("task"), {"task_id": question.task_id})
    return is_for_person(question.purpose, question.subject, is_delegated=bool(sender_of(task.labels)))


def _is_helper_queue(store: Tessera, queue: str) -> bool:
    return queue in helper_queues(coding_queues(store))


async def _queues(agent: AgentSession, arguments: dict[str, Any]) -> set[str]:
    """Return the queues in which a request claims or adds tasks, or uses a lease that is not the agent's."""
    queues = {*_values(arguments, "queue"), *(arguments.get("queues") or ())}
    task = await _leased_by_other(agent, arguments)
    return queues | {task.queue} if task else queues


async def _addresses(agent: AgentSession, arguments: dict[str, Any]) -> set[str]:
    """Return the recipients whose tasks a request claims or adds, or whose lease it uses."""
    addresses = {*_values(arguments, "recipient"), *(arguments.get("addresses") or ())}
    task = await _leased_by_other(agent, arguments)
    return addresses | {task.route or recipient_of(task.labels) or ""} if task else addresses


def _values(arguments: dict[str, Any], name: str) -> list[str]:
    """Return the values of a field in a request, and in the tasks that it adds."""
    parts = [arguments, arguments.get("task"), *arguments.get("children", ())]
    return [part[name] for part in parts if isinstance(part, dict) and part.get(name)]


async def _leased_by_other(agent: AgentSession, arguments: dict[str, Any]) -> TaskView | None:
    """Return the task of a request that has a fencing token, unless the agent holds that task."""
    if "fencing_token" in arguments and arguments["task_id"] not in agent.leases:
        with suppress(NotFound):  # the operation reports it
            task: TaskView = await agent.execute(internal("task"), {"task_id": arguments["task_id"]})
            return task
    return None


async def _resume(agent: AgentSession, session: JoinedSession, tool: Tool, arguments: dict[str, Any]) -> Any:
    """Resume a task by answering its question, because only an answer names its question and its author."""
    request = {"task_id": arguments["task_id"]}
    task = await agent.execute(internal("task"), request)
    page = await agent.execute(internal("questions"), {**request, "open": True, "limit": PAGE_MAX})
    for question in page.questions:
        if question.park and not question.timed_out and arguments.get("park") in (None, question.park):
            answer = {
                "question_id": question.question_id,
                "answer": arguments["input"],
                "worker": session.name,
            }
            await execute(agent, session, internal("answer"), answer)
            return await agent.execute(internal("task"), request)
    if task.wait_reason != "input":
        raise InvalidState("the task is not waiting for this answer", next="Call overview to see its state.")
    # An old release has stored no question. `park` excludes one that is asked meanwhile.
    return await agent.execute(tool, {**arguments, "park": arguments.get("park") or task.parks})
