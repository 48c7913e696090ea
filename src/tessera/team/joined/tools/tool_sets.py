"""List and call the tools of an MCP tool set (`Form`), and define the set for joined agents.

A *joined* agent runs in the user's terminal and takes a queue's tasks. It gets the tools of `short_tools`,
with shared records, and without the arguments that the server supplies, such as its name and queue. It also
gets `own_tools`, which the MCP server itself carries out.
"""

from __future__ import annotations

from functools import cache, partial
from typing import Any, Final

import msgspec
from msgspec import Struct, structs

from tessera import models
from tessera.core.limits import TOOL_WAIT_SECONDS_MAX
from tessera.core.text.safe_text import shortened
from tessera.mcp import short_tools, tool_server
from tessera.mcp.answer_authors import described
from tessera.mcp.declarations import Declaration, Result, by_name
from tessera.mcp.short_tools import TOOLS, Claimed, CompactLease, short_catalog, short_tool
from tessera.mcp.tool_catalog import Execute, Tool, WillBeWoken
from tessera.team.joined import mailbox, roster
from tessera.team.joined.tools import next_task, search_tool, settings_tool
from tessera.team.joined.tools.briefing import titles_of
from tessera.team.lead import delegation_tools

TITLES_MAX: Final = 100  # of children and dependencies; more would push them out of the claim
QUOTED_CHARS_MAX: Final = 60
_STOP: Final = "No task is ready. End your turn: you will be woken when one is."
_WAIT: Final = (
    f"No task is ready, and you cannot be woken. To wait, claim with wait_seconds {TOOL_WAIT_SECONDS_MAX}."
)
_DONE: Final = "No task is ready or expected. Stop."


async def call(form: tool_server.Form, name: str, arguments: dict[str, Any], execute: Execute) -> Result:
    """Call a tool that runs an operation of the store. Raise `UnknownTool` if the tool is unknown."""
    return await tool_server.call_among(_store_tools(form), name, arguments, execute)


def tool_list(form: tool_server.Form) -> str:
    """Generate the tool list as JSON, one tool per line.

    Generating the list imports every model and operation, which would slow down the server's startup.
    `make generate` therefore saves the list to a file, and the server reads that file.
    """
    tools = [*_store_tools(form).values(), *own_tools(form).values()]
    return "[" + ",\n".join(msgspec.json.encode(tool.listed()).decode() for tool in tools) + "]\n"


def own_tools(form: tool_server.Form) -> dict[str, Declaration]:
    """Return the tools that the MCP server itself carries out. The wide set keeps the store's `cancel`."""
    joined = (
        roster.TOOL,
        *mailbox.TOOLS,
        *delegation_tools.TOOLS,
        search_tool.TOOL,
        next_task.TOOL,
        settings_tool.TOOL,
    )
    tools = joined if form.startswith("joined") else ()
    return {tool.name: tool for tool in tools if tool.name not in _store_tools(form)}


def _store_tools(form: tool_server.Form) -> dict[str, Tool]:
    return _joined_catalog(form.endswith("all")) if form.startswith("joined") else tool_server.tools(form)


class JoinedClaim(Struct, frozen=True, omit_defaults=True):
    """The result of the `claim` tool. If `lease` is null, `next` says what to do."""

    lease: CompactLease | None
    next: str = ""


async def _claimed(response: Any, arguments: dict[str, Any], execute: Execute) -> JoinedClaim:
    if isinstance(response, WillBeWoken):
        return JoinedClaim(None, _STOP)
    if isinstance(response, models.Empty):
        backlog: Claimed = await short_tools.with_backlog(response, arguments, execute)
        return JoinedClaim(None, _WAIT if backlog.leased or backlog.waiting else _DONE)
    related = [outcome.task_id for outcome in (*response.children, *response.dependencies)]
    titles = await titles_of(related, execute) if len(related) <= TITLES_MAX else {}
    lease = short_tools.compact_lease(response, titles)
    if authors := _authors(response.handover.questions if response.handover else []):
        lease = structs.replace(lease, notes=[*(lease.notes or ()), *authors])
    return JoinedClaim(lease)


def _authors(questions: list[models.Question]) -> list[str]:
    """Return a note on who gave each answer, so that a peer's consent does not pass for the user's."""
    return [
        f'The answer to "{shortened(each.question, QUOTED_CHARS_MAX)}" is from {described(each.answered_by)}.'
        for each in questions
        if each.answered_at and not each.withdrawn_at
    ]


def _release() -> Tool:
    """Return the `release` tool, whose `reason` goes into a note and not into the request."""
    tool = TOOLS["release"].adapted(
        description="Return a task that you cannot do, then claim the next. Others get it after a pause, and "
        "finally the user. If you lack a permission, use ask instead.",
        fill_in=lambda arguments: {name: value for name, value in arguments.items() if name != "reason"},
    )
    tool.takes["properties"]["reason"] = {"type": "string", "description": "why"}
    return tool


_RECORD: Final = {"key": "", "store": "default: your queue's name"}
_JOINED: Final = by_name(
    short_tool(
        "claim",
        "Lease the next task. Do what its brief asks, then submit, split or park. children and dependencies "
        "hold earlier tasks' results; notes, questions and checkpoint come from others. Get the parts listed "
        "in to_read with read. If lease is null, do what next says.",
        {"queue": "default: yours", "kinds": "only these", "wait_seconds": "only if next asks for it"},
        JoinedClaim, lambda claimed: claimed, fill_in=TOOLS["claim"].fill_in, enrich=_claimed,
    ),
    short_tool(
        "heartbeat", "Report progress, and get new notes and answers. Your lease is kept while you work.",
        short_tools.HEARTBEAT, short_tools.HeartbeatResult, lambda extended: extended,
        enrich=partial(short_tools.with_updates, notes_on=_authors),
    ),
    TOOLS["note"].adapted(omitted=["worker"]),
    TOOLS["ask"].adapted(
        description="Ask the user or your task's sender, then keep working or end your turn. The answer "
        "wakes you, and a note names its author.",
    ),
    _release(),
    *(TOOLS[name] for name in ("read", "submit", "split", "park")),
    TOOLS["overview"].adapted(
        description="List a queue's tasks, questions and notes. For delegated work, only status is right."
    ),
    TOOLS["answer"].adapted(
        optional=["answer"], description="Answer a question. Omit answer to ask the user."
    ),
    TOOLS["resume"],
    short_tool(
        "get_record", "Read a shared JSON record.", _RECORD, None,
        lambda record: {"version": record.version, "value": record.value},
    ).adapted(optional=["store"]),
    short_tool(
        "put_record", "Write a shared JSON record, unless another agent has changed it since you read it.",
        {**_RECORD, "value": "any JSON", "expected_version": "the version that you read; omit for a new key"},
        None, lambda record: {"version": record.version},
    ).adapted(optional=["store"]),
)  # fmt: skip


@cache
def _joined_catalog(wide: bool) -> dict[str, Tool]:
    """Return a joined agent's tools on the store, keyed by name. With `wide`, add all other tools."""
    return short_catalog(wide) | _JOINED if wide else _JOINED
