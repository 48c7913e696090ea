"""The handler behind `tessera work --agent`, which runs tasks over the Agent Client Protocol (ACP).

Each time a task is claimed, the handler prompts the agent until it reports an outcome or needs a person.

`saved` is the attempt's checkpoint, and a `block` is an `[[agents]]` table of `swarm.toml`. A `Share` is the
agent's part of the daily budget. To *park* a task is to end its lease and wait for a person's answer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Final

from tessera.changes.problems import Kind
from tessera.core import awake_time
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.core.timestamps import instant_us
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint, Report
from tessera.landing.lifecycle.team_tasks import is_held
from tessera.models import Budget, Lease
from tessera.repository import blockers
from tessera.repository.config import Agents
from tessera.repository.git.worktree import Worktree
from tessera.repository.permissions.rules import ALL, READ_ONLY_MODES, Request, Rules
from tessera.repository.sandbox.policy import Access
from tessera.repository.workspace.workspaces import SCRATCH_PREFIX
from tessera.team.agents import attempts, prompts
from tessera.team.agents.acp_client.acp_process import AcpProcess, CannotStart
from tessera.team.agents.acp_client.acp_updates import TurnUsage
from tessera.team.agents.acp_client.conversation import Conversation, Turn
from tessera.team.agents.agent_tools import ToolSocket
from tessera.team.agents.budgets import request_for_more
from tessera.team.agents.daily_budget import USED_UP, Share
from tessera.team.agents.handler import Settings, TaskHandler, progress_line
from tessera.team.agents.launching import logins
from tessera.team.agents.launching.choices import Choice, choices_of
from tessera.team.agents.launching.programs import Program, program_for, with_codex_tools, with_usage_plugin
from tessera.team.agents.mailbox import Mailbox
from tessera.team.agents.permissions import Approvals, Asker
from tessera.team.agents.task_costs import ModelJob
from tessera.team.agents.turn_ending import Ending
from tessera.worker import Context, Failed, Park, Unfit
from tessera.worker.command_handler import lease_environment

RESERVED_SECONDS: Final = 60.0  # at the end of a lease, for stopping the agent and releasing the task
_READING: Final = ("read", "search", "fetch")  # kinds of request that a sandbox makes safe to allow


@dataclass(frozen=True)
class Agent:
    """An agent program, with its permission rules and its settings."""

    program: Program
    rules: Rules
    mode_rules: Rules | None  # for a read-only `mode`
    block: Agents


class AcpHandler(TaskHandler):
    """Runs each claimed task with an agent program, over the Agent Client Protocol (ACP)."""

    rules = prompts.FOR_AGENTS
    keeps_worktree = True

    def __init__(self, settings: Settings) -> None:
        """Locate the configured agent programs. Raise `InvalidRequest` if any is not installed."""
        super().__init__(settings)
        self._agents: dict[Choice, Agent] = {}
        self._agent_of = cache(self._new_agent)
        for block in (self._block, *settings.spec.resumes):
            for choice in choices_of(block):
                self._agents.setdefault(choice, self._agent_of(choice, block))

    def _new_agent(self, choice: Choice, block: Agents) -> Agent:
        is_sandboxed = self._workspaces.sandbox is not None
        rules = Rules([ALL] if is_sandboxed else block.allow)
        read_only = Rules([*block.allow, *(_READING if is_sandboxed else ())], read_only=True)
        program = program_for(choice, self._workspaces, self._settings.say)
        return Agent(program, rules, read_only if choice.mode in READ_ONLY_MODES else None, block)

    def _agent(self, saved: Checkpoint) -> Agent:
        choice = self._chooser.choice_of(saved)
        assert choice is not None
        is_requested = saved.requested_model or saved.requested_effort
        return self._agent_of(choice, self._block) if is_requested else self._agents[choice]

    def _block_of(self, saved: Checkpoint) -> Agents:
        return self._agent(saved).block

    def _can_resume(self, saved: Checkpoint) -> bool:
        return bool(saved.session) and self._chooser.choice_of(saved) is not None

    async def _work(
        self,
        context: Context,
        saved: Checkpoint,
        worktree: Worktree,
        prompt: str,
        budget: Budget,
        share: Share,
        approvals: Approvals,
    ) -> Report | Park | Request | None:
        agent = self._agent(saved)
        cost_record = ModelJob(context)
        turn = None
        usage = TurnUsage(agent.program, lambda run: request_for_more(budget, run) or share.exceeded_by(run))
        asker = Asker(
            context,
            worktree,
            self._repository.clone.state / "requests",
            agent.rules,
            agent.mode_rules,
            approvals,
            agent.block.answer_wait_seconds,
            partial(self._announce, context),
        )
        ending = Ending(context, saved, worktree)
        mailbox = Mailbox(context, saved, worktree)
        outcome: Report | Park | Request | None = None

        async def converse(prompt: str) -> Turn:
            """Prompt the agent until `outcome` is decided or a turn is cut short. Return the last turn."""
            nonlocal outcome
            await asyncio.to_thread(ending.begin)
            while outcome is None:
                turn = await conversation.ask(prompt)
                while turn.is_interrupted and await asyncio.to_thread(is_held, context):
                    await asyncio.to_thread(ending.forget)
                    turn = await conversation.ask(prompts.resumed(await asyncio.to_thread(mailbox.take)))
                if turn.stop_reason != "end_turn" or turn.over_budget or asker.pending:
                    break
                saved.exit_decides = not (self._repository.landing.gates or tools.requests.has_mcp_client)
                if saved.exit_decides:
                    self._say_once(
                        f"notice: {saved.program} does not use Tessera's MCP tools, so the end of its turn"
                        " counts as success. To require a report, set `gates = true` under [landing]"
                    )
                prompt_or_outcome = await asyncio.to_thread(ending.after_turn, turn.answer)
                if isinstance(prompt_or_outcome, str):
                    prompt = prompt_or_outcome
                    outcome = request_for_more(budget, usage.run) or share.exceeded_by(usage.run)
                else:
                    outcome = prompt_or_outcome
            return turn

        try:
            with (
                TemporaryDirectory(SCRATCH_PREFIX) as scratch,
                ToolSocket(scratch) as tools,
                tools.serving(context, ending.receive),
            ):
                launcher = self._workspaces.launcher(worktree)
                env = await asyncio.to_thread(tools.environment, launcher, self._settings.store_env)
                env |= lease_environment(context.lease)
                program = await asyncio.to_thread(with_usage_plugin, agent.program, scratch, self._workspaces)
                program = with_codex_tools(program, tools.command, launcher.environment())
                access = Access(read=(scratch,))  # holds the tools' socket and the usage plugin
                conversation = Conversation(
                    agent.program,
                    AcpProcess(program, self._workspaces, worktree, env, scratch / "stderr", access),
                    asker.decide,
                    lambda line, fraction: context.progress(line and progress_line(line), fraction),
                    usage,
                )
                try:
                    cap = share.cap(None if budget.usd is None else budget.usd - budget.spent_usd)
                    is_resumed = await self._open(conversation, context, saved, cap, share, tools)
                    # Keep a login problem open until the model responds: reopening it wakes the lead.
                    await asyncio.to_thread(blockers.resolve, context, keep=Kind.PROGRAM)
                    if (saved.session or saved.continues) and not is_resumed:  # the conversation is lost
                        situation = [prompts.unfinished_work(saved.worktree)]
                        first = await asyncio.to_thread(
                            self._first_prompt, context, saved, worktree, situation
                        )
                        prompt = f"{first}\n\n{prompt}"
                    saved.session = conversation.session_id
                    saved.model = conversation.model
                    await asyncio.to_thread(saved.save, context)
                    turn = await _run_turn(
                        conversation, context, converse(prompt), cost_record, share, mailbox
                    )
                    saved.model = conversation.model  # some programs resolve an alias only during the turn
                finally:
                    if conversation.has_worked:
                        saved.continues = ""
                    await conversation.close()
                    await asyncio.to_thread(_record_end, conversation, cost_record, share, turn)
        except CannotStart as error:  # a set-up problem, not the task's fault
            raise Unfit(str(error)) from InvalidRequest(str(error))
        await asyncio.to_thread(logins.close_problem, context)
        if outcome is USED_UP or (turn is not None and turn.over_budget is USED_UP):
            return None
        if turn is not None and turn.over_budget is not None:
            return turn.over_budget
        if asker.pending is not None:
            return None if await asyncio.to_thread(asker.was_just_answered) else asker.pending
        if turn is None and is_resumed and not (context.stopping or conversation.has_worked):
            raise Failed(
                "the agent seems stuck: it was asked to continue the task, but produced no output before the"
                " time limit. Check that the agent program works and can reach its model"
            )
        if turn is None or turn.is_interrupted:
            return None
        if turn.stop_reason != "end_turn":
            raise Failed(f"the agent stopped ({turn.stop_reason}): {turn.answer}")
        return outcome

    async def _open(
        self,
        conversation: Conversation,
        context: Context,
        saved: Checkpoint,
        usd_max: float | None,
        share: Share,
        tools: ToolSocket,
    ) -> bool:
        """Open and configure the agent's session. Return True if an earlier session was resumed."""
        session = saved.session or saved.continues
        session_usd = await asyncio.to_thread(attempts.session_usd, context, session)
        await conversation.start()
        is_resumed = await conversation.open(
            Path(saved.worktree.path),
            tools.command,
            session or None,
            session_usd,
            usd_max=usd_max,
            is_share=usd_max == share.usd,
        )
        await conversation.configure()
        return is_resumed


async def _run_turn(
    conversation: Conversation,
    context: Context,
    turns: Awaitable[Turn],
    job: ModelJob,
    share: Share,
    mailbox: Mailbox,
) -> Turn | None:
    """Wait for the agent's `turns`, record their usage, and return the last one.

    Return None if the worker must stop first, or if the lease is about to expire.
    """
    turn = asyncio.ensure_future(turns)
    interrupted = asyncio.ensure_future(context.told())
    recording = asyncio.ensure_future(_keep_recording(conversation, job, share))
    watching = asyncio.ensure_future(mailbox.watch(conversation.interrupt))
    resolving = asyncio.ensure_future(_resolve_login(conversation, context))
    try:
        await awake_time.wait_first([turn, interrupted], _turn_seconds(context.lease))
        return turn.result() if turn.done() else None
    finally:
        for future in (interrupted, turn, recording, watching, resolving):
            future.cancel()


async def _resolve_login(conversation: Conversation, context: Context) -> None:
    """Close the task's report of a login problem as soon as the agent reaches its model."""
    await conversation.reached_model.wait()
    await asyncio.to_thread(logins.close_problem, context)


async def _keep_recording(conversation: Conversation, job: ModelJob, share: Share) -> None:
    """Record the usage whenever it changes, and stop the agent when the budget is spent."""
    while True:
        await conversation.updated.wait()
        conversation.updated.clear()
        await asyncio.to_thread(job.note, conversation.run)
        if await asyncio.to_thread(share.report_run, conversation.run):
            await conversation.stop_spending(USED_UP)


def _record_end(conversation: Conversation, job: ModelJob, share: Share, turn: Turn | None) -> None:
    """Record a turn's final token usage and cost, even if the turn failed or was interrupted."""
    run = conversation.run
    if turn is not None or conversation.has_worked or run.cost_usd:
        job.note(run, "completed" if turn is not None and turn.stop_reason == "end_turn" else "incomplete")
        share.report_run(run)


def _turn_seconds(lease: Lease) -> float:
    """Return the seconds that an agent may work on a prompt: the lease's time limit, minus cleanup time.

    If the agent needs longer, the task is released, and the conversation resumes when the task is claimed
    again.
    """
    seconds = (instant_us(lease.hard_expires_at) - instant_us(lease.claimed_at)) / SECOND_US
    return seconds - min(RESERVED_SECONDS, seconds / 4)
