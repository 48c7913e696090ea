"""Run each MCP tool call in its conversation, which has its own leases, API key and name.

One MCP server may serve several conversations: Codex runs those of all terminals in one background server,
with the first terminal's environment.

A conversation that has *joined* a queue, to take its tasks, is a `Teammate`. Its two background loops poll
the store and prompt the agent with any news: mail, the results of delegated tasks, and changes to its own
tasks. News that is still unread is also appended to the next tool result.

`Held` maps the ids of the agent's own tasks to their leases. A task delegated for one of them is its *part*.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import filterfalse
from pathlib import Path
from threading import Thread
from typing import Any, Final

from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidState, NotFound, TesseraError, Unavailable
from tessera.core.loggers import get_logger
from tessera.core.models import decode
from tessera.core.runtime import Runtime
from tessera.core.system.asyncio_waits import cancel_all, wait_until_set
from tessera.core.text.safe_text import escape_controls
from tessera.mcp.declarations import Caller, Declaration, Result
from tessera.mcp.short_tools import error_result
from tessera.mcp.tool_catalog import Execute
from tessera.mcp.tool_server import Form
from tessera.team.joined import joining, notices
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.joining import OwnSessions
from tessera.team.joined.launch import Launch
from tessera.team.joined.leases.agent_session import AgentSession
from tessera.team.joined.leases.heartbeats import Heartbeats
from tessera.team.joined.leases.lease_files import LeaseRecords, LeaseTokens
from tessera.team.joined.leases.own_leases import OwnLeases
from tessera.team.joined.neighbours import Neighbours
from tessera.team.joined.tools import decisions, store_tools, tool_sets, user_answers
from tessera.team.joined.tools.next_task import NEXT_TASK, NextTask, NextTasks
from tessera.team.joined.tools.settings_tool import ProposeSettings
from tessera.team.joined.tools.store_tools import StoreTools
from tessera.team.lead import delegation_tools
from tessera.team.lead.outside_files import DialogNeeded
from tessera.team.lead.reporter import Held
from tessera.team.lead.sender import Sender
from tessera.wake import paths

log = get_logger("tessera.mcp")
NEWS_SECONDS_MAX: Final = 3  # for which a tool's result may wait for the store's news
_PLAIN_CALLER: Final = Caller()
_MAIL: Final = "You have Tessera mail. Call read_mail now. Reply with send_mail only if it needs an answer."
_TAKEN_OVER: Final = (
    "Parts of your task {task_id} were already delegated. Call status before you repeat them."
)


class Conversations:
    """The conversations of this MCP server's client. `backend` returns what runs operations with a key."""

    def __init__(self, launch: Launch, backend: Callable[[str | None], Execute], runtime: Runtime) -> None:
        self._launch = launch
        self._backend = backend
        self._runtime = runtime
        self._tools: dict[str, Teammate | AgentSession] = {}  # by thread
        self._opening = asyncio.Lock()
        self._sessions = OwnSessions(launch, self._runtime)

    async def call(self, caller: Caller, name: str, arguments: dict[str, Any]) -> Result:
        """Call a tool for a conversation."""
        try:
            tools = await self._tools_of(caller.thread)
        except TesseraError as error:
            return error_result(error)
        except OSError as error:
            return error_result(Unavailable(f"cannot set up this session: {error}", definite=True))
        if isinstance(tools, Teammate):
            return await tools.call(name, arguments, caller)
        execute = partial(decisions.execute_unjoined, tools)
        return await tool_sets.call(self._launch.form, name, arguments, execute)

    async def keep_joined(self) -> None:
        """Join the agent's sessions, and look after each from then on, even before it calls a tool."""
        Thread(target=self._sessions.keep_joined, name="tessera-joined", daemon=True).start()
        while True:
            await asyncio.sleep(joining.QUIET_SECONDS if self._tools else joining.POLL_SECONDS)
            for thread in await asyncio.to_thread(self._sessions.threads):
                with suppress(TesseraError, OSError):  # a tool call reports it
                    await self._tools_of(thread)

    async def close(self) -> None:
        """Stop all heartbeats."""
        for tools in self._tools.values():
            await tools.close()

    async def _tools_of(self, thread: str) -> Teammate | AgentSession:
        async with self._opening:
            if thread not in self._tools:
                self._tools[thread] = await self._open(thread)
        return self._tools[thread]

    async def _open(self, thread: str) -> Teammate | AgentSession:
        host, holder, key = await asyncio.to_thread(self._sessions.identify, thread)
        directory = paths.state_home(host.agent.environ) / "tessera" / "leases" / host.store_id
        execute = self._backend(key)
        if isinstance(holder, JoinedSession):
            return Teammate(holder, execute, directory, self._runtime, self._launch.form)
        return AgentSession(execute, holder, LeaseTokens(directory), self._runtime, self._launch.form)


class Teammate:
    """One joined conversation. Create it on the event loop. `directory` is for the files about its tasks."""

    def __init__(
        self, session: JoinedSession, execute: Execute, directory: Path, runtime: Runtime, form: Form
    ) -> None:
        self._session = session
        self._form = form
        execute_as_agent = partial(store_tools.execute_as, execute, session)
        self._agent = AgentSession(execute_as_agent, session, LeaseTokens(directory), runtime, form)
        self._store_tools = StoreTools(form, partial(decisions.execute, self._agent, session), session)
        self._next_tasks = NextTasks(session, self._agent, self._store_tools.call, runtime)
        self._neighbours = Neighbours(session)
        self._leases = OwnLeases(self._agent, session, LeaseRecords(directory), runtime.new_id("server"))
        self._sender = Sender(session, directory, runtime)
        self._sending = asyncio.Lock()
        self._known: set[Heartbeats] = set()  # the leases whose earlier attempts have been looked up
        self._remarks: list[str] = []  # for the next tool result
        self._announcer = notices.Announcer(session, runtime)
        changed = asyncio.Event()
        polled = asyncio.Event()
        session.on_change = partial(asyncio.get_running_loop().call_soon_threadsafe, changed.set)
        session.has_open_work = lambda: bool(self._agent.leases or self._sender.waiters({}))
        # Separate loops, so that mail arrives while the store is unreachable.
        self._loops = [
            asyncio.create_task(_repeat(self._poll, session, changed, then=polled.set)),
            asyncio.create_task(_repeat(self._announce, session, polled, grace=joining.POLL_SECONDS)),
        ]

    async def call(self, name: str, arguments: dict[str, Any], caller: Caller = _PLAIN_CALLER) -> Result:
        """Call a tool, and add any news to its result."""
        await asyncio.to_thread(self._session.note_call, name)
        self._next_tasks.refusals.clear()
        result = await self._call(name, arguments, caller)
        if result.is_error or result.forms:
            return result
        with suppress(TesseraError, TimeoutError):  # the agent must get its result
            async with asyncio.timeout(NEWS_SECONDS_MAX):
                await self._follow_leases()
        if name in ("claim", NEXT_TASK) and all(
            map(self._announcer.has_prompted, self._leases.lost.values())
        ):
            self._leases.lost.clear()  # the agent knows, and could mistake it for news of its next task
        warnings = await asyncio.to_thread(self._neighbours.notices)
        news = [*await self._notices(without=name), *filterfalse(self._announcer.has_prompted, warnings)]
        texts = [*self._remarks, *(notice.text for notice in news)]
        if notices.reaches_model(name, result):
            self._neighbours.note_read(warnings)
            self._remarks.clear()
            self._leases.lost.clear()
        return notices.attach(name, result, texts)

    async def close(self) -> None:
        """Stop all polling and heartbeats."""
        self._session.on_change = lambda: None  # the event loop is about to close
        await cancel_all(self._loops)
        await self._next_tasks.close()
        await self._agent.close()

    async def _call(self, name: str, arguments: dict[str, Any], caller: Caller) -> Result:
        session = self._session
        if name == "answer" and "answer" not in arguments:
            return await asyncio.to_thread(user_answers.ask, session, arguments, caller)
        tool = tool_sets.own_tools(self._form).get(name)
        if tool is None:
            arguments = store_tools.with_identity(name, arguments, session.name, session.member.queues)
            return await self._store_tools.call(name, arguments)
        try:
            request = decode(strict_json(arguments), tool.request)
            if isinstance(request, NextTask):
                return await self._next_tasks.call(request)
            if isinstance(request, delegation_tools.Request):
                return Result(escape_controls(await self._send(tool, request, caller)))  # agents' text
            if isinstance(request, ProposeSettings):
                return await asyncio.to_thread(tool.function, session, request, caller)
            return await asyncio.to_thread(tool.function, session, request)
        except DialogNeeded as needed:
            return Result(None, forms=needed.forms)
        except Unavailable as error:
            situation = session.starter.situation()
            return error_result(situation.explain(error) if situation else error)
        except TesseraError as error:
            return error_result(error)

    async def _send(self, tool: Declaration, request: delegation_tools.Request, caller: Caller) -> str:
        """Run `delegate`, `status`, `tell` or `cancel`. `status` may first wait for news."""
        await self._follow_leases()
        held = None
        if isinstance(request, delegation_tools.Delegate):
            held = await self._held_for(request)
        if isinstance(request, delegation_tools.Status) and request.seconds:
            await self._poll()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._until_needed(), request.seconds)
        async with self._sending:
            return await asyncio.to_thread(
                self._sender.run, tool, request, self._held() if held is None else held, caller
            )

    async def _held_for(self, request: delegation_tools.Delegate) -> Held:
        """Return the tasks of which a new one may be a part. An interrupted one must be named."""
        if self._leases.lost:
            _, loss = self._leases.lost.popitem()
            raise InvalidState(
                f"nothing was delegated. {loss.text}", next="Call again if this is for other work."
            )
        if heartbeats := self._agent.leases.get(request.part_of or ""):
            await heartbeats.interruptions.end(heartbeats.conversation)
        stopped = await self._interrupted()
        return {task_id: lease for task_id, lease in self._held().items() if task_id not in stopped}

    async def _until_needed(self) -> None:
        while self._sender.waiters(self._held()) and not await self._notices():
            await asyncio.sleep(joining.POLL_SECONDS)

    async def _poll(self) -> None:
        await self._follow_leases()
        if not self._session.is_present:
            return
        async with self._sending:
            await asyncio.to_thread(self._sender.reporter.poll, self._held())
            for task_id in list(self._leases.cancelled):
                await asyncio.to_thread(self._sender.cancel_parts, task_id)
                self._leases.cancelled.remove(task_id)

    async def _follow_leases(self) -> None:
        """Read what became of the agent's tasks, and link each with the tasks that were delegated for it."""
        await self._leases.refresh()
        self._known.intersection_update(self._agent.leases.values())
        for heartbeats in list(self._agent.leases.values()):
            if heartbeats.held.lease.attempts > 1 and heartbeats not in self._known:
                await self._take_over(heartbeats)
        waiters = self._sender.waiters(self._held())
        for task_id, heartbeats in self._agent.leases.items():
            heartbeats.has_delegated = task_id in waiters
        # None among the waiters means that the conversation itself, not a held task, waits for delegated
        # ones.
        await asyncio.to_thread(self._session.note_work, holds_task=bool(self._held()), leads=None in waiters)

    async def _take_over(self, heartbeats: Heartbeats) -> None:
        """Start waiting for the tasks that earlier attempts at a held task have delegated."""
        task_id = heartbeats.held.lease.task_id
        async with self._sending:
            if heartbeats not in self._known and await asyncio.to_thread(self._sender.take_over, task_id):
                self._remarks.append(_TAKEN_OVER.format(task_id=task_id))
            self._known.add(heartbeats)

    async def _announce(self) -> None:
        current = await self._prompts() if self._session.is_present else []
        await asyncio.to_thread(self._announcer.announce, current)

    async def _prompts(self) -> list[notices.Notice]:
        """Return the news to prompt for. None of it may make the agent continue an interrupted task."""
        if not await self._interrupted():
            warnings = await asyncio.to_thread(self._neighbours.notices)
            return [*await self._notices(), *self._next_tasks.refusals, *warnings]
        turn = await asyncio.to_thread(self._session.last_turn, self._session.conversation())
        is_unrelated = turn.stop != "interrupted" and not self._sender.has_parts(self._held())
        notice = self._sender.reporter.notice(self._held())
        return [notice] if notice and is_unrelated else []

    async def _interrupted(self) -> list[str]:
        leases = list(self._agent.leases.items())
        return [
            task_id
            for task_id, heartbeats in leases
            if await heartbeats.interruptions.observe(heartbeats.conversation)
        ]

    async def _notices(self, *, without: str = "") -> list[notices.Notice]:
        """Return the agent's news, except what the result of the tool `without` already says."""
        by_tool = {
            "read_mail": await asyncio.to_thread(self._mail),
            "status": self._sender.reporter.notice(self._held()),
        }
        return [
            *self._leases.notices,
            *(notice for tool, notice in by_tool.items() if notice and tool != without),
        ]

    def _mail(self) -> notices.Notice | None:
        with suppress(TesseraError, OSError):  # `read_mail` reports it
            if unread := self._session.mailbox.unread():
                return notices.Notice(unread[-1], _MAIL, notices.IN_TURN | notices.BETWEEN_TURNS)
        return None

    def _held(self) -> Held:
        return {task_id: heartbeats.held.lease for task_id, heartbeats in self._agent.leases.items()}


async def _repeat(
    step: Callable[[], Awaitable[None]],
    session: JoinedSession,
    due: asyncio.Event,
    *,
    grace: float = 0,
    then: Callable[[], None] = lambda: None,
) -> None:
    """Run `step` and `then` whenever `due` is set, or else after the usual pause and `grace` seconds."""
    while True:
        due.clear()
        try:
            await step()
        except NotFound:  # the store is missing
            await asyncio.sleep(joining.SEARCH_SECONDS)
        except TesseraError:
            pass  # the session reports an unreachable store
        except Exception:  # nothing would restart this loop
            log.exception("cannot check the agent's news; trying again")
            await asyncio.sleep(joining.SEARCH_SECONDS)
        then()
        seconds = joining.QUIET_SECONDS if session.is_quiet else joining.POLL_SECONDS
        await wait_until_set(due, seconds + grace)
