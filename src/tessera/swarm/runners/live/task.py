"""A task in a live session: its wake, its progress, what it asks a person, and its last words."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from typing import Any, Final

from tessera.core.canonical_json import json_text
from tessera.core.errors import TesseraError
from tessera.queue.models import Lease
from tessera.swarm.runners import task_prompt
from tessera.swarm.runners.handler import PROGRESS_CHARS_MAX, Settings, Trouble, is_held
from tessera.swarm.runners.live.session import LiveSession
from tessera.swarm.runners.task_costs import ModelJob
from tessera.swarm.runners.usage_limits import is_limit, limited_until
from tessera.worker import Context
from tessera.worker.agent_runs import AgentRun

LOOK_SECONDS: Final = 0.5  # at a session that starts, or has a task
STILL_LOOKS: Final = 3  # without a change, before a turn counts as over: a program writes its record late
BLOCKED_LOOKS: Final = 8  # before a person is told of a dialog: a hook may answer it
PATIENCE_SECONDS: Final = 30  # for a program to come to its prompt, or to take a wake up
QUESTION_CHARS_MAX: Final = 1_500
WAKE_CHARS_MAX: Final = 24_000  # Codex takes a wake as an argument of a command
SCREEN_LINES: Final = 8


class LiveTask:
    """One task in a live session, from its wake to its last words."""

    def __init__(self, session: LiveSession, context: Context, settings: Settings) -> None:
        self._session = session
        self._context = context
        self._settings = settings
        self._job = ModelJob(context)
        self._tokens_before, self._usd_before = Counter(session.activity.tokens), session.activity.usd or 0
        self._prompt = ""
        self._told_in = session.conversation  # the one that has got the prompt
        self._wake: str | None = None
        self._seen: tuple[Any, ...] = ()
        self._same_looks = 0
        self._question: str | None = None  # that is open
        self._answers: list[str] = []  # that the session has not been told
        self._waits = False  # for a person

    @property
    def run(self) -> AgentRun:
        """What the session has used since it got the task."""
        now = self._session.activity
        return AgentRun(
            self._session.conversation,
            now.model or self._settings.name,
            usage=dict(now.tokens - self._tokens_before),
            cost_usd=None if now.usd is None else round(now.usd - self._usd_before, 9),
        )

    async def begin(self, prompt: str) -> bool:
        """Wake the session with the task. Whether it may have it."""
        token = self._session.scratch / "fencing-token"

        def renewed(lease: Lease) -> None:
            token.write_text(f"{lease.fencing_token}\n")

        renewed(self._context.lease)
        self._context.when_renewed(renewed)
        self._context.shows_life(lambda: self._waits)
        self._prompt = f"{prompt}\nAfter an hour the fencing token changes: the file {token} has it."
        return await self._say(self._prompt)

    async def last_words(self) -> str | None:
        """Look at the session. Returns its last words once the task is over. Raises `Trouble`."""
        said = await asyncio.to_thread(self._look)
        if said is None and self._question is not None:
            asked = await asyncio.to_thread(self._context.store.question, self._question)
            if asked.answered_at is not None:
                self._answers.append(f"A person has answered: {json_text(asked.answer)}")
                self._question = None
        if said is None and self._answers:
            await self._pass_on_answers()
        return said

    async def _pass_on_answers(self) -> None:
        """They are kept until the session takes them. Codex takes none in a conversation that is empty."""
        if self._session.activity.status != "unknown":
            if await self._say("\n".join(self._answers)):
                self._answers.clear()
        elif self._question is None:
            self._waits = False
            what = "its conversation is new, and takes the answer only after a first message at its terminal"
            await asyncio.to_thread(self._ask, what)

    def end(self, *, is_over: bool) -> None:
        """Note what the task has used. A session that is still at it is ended, with all that it has
        started.
        """
        now = self._session.activity
        if self._wake is None:
            return
        if not (is_over or (now.error and now.status == "idle")):
            self._session.end()
        self._job.note(self.run, "completed" if is_over else "incomplete")
        self._close_question("The session has let go of the task.")

    async def _say(self, text: str) -> bool:
        """Wake the session. If a person has begun a new conversation in it, that is told the task first."""
        await asyncio.to_thread(self._session.look, anew=True)
        if self._session.conversation != self._told_in and text != self._prompt:
            text = f"{self._prompt}\n\nYour worktree may have unfinished work on this task.\n\n{text}"
        if len(text) > WAKE_CHARS_MAX or "\0" in text:
            file = self._session.scratch / "message.md"
            file.write_text(text)
            text = f"Read all of {file}, and do what it says."
        wake = await self._session.wake(text)
        if wake is not None:
            self._wake, self._told_in = wake, self._session.conversation
        return wake is not None

    def _look(self) -> str | None:
        session = self._session
        if not session.terminal.is_running:
            raise Trouble(f"the session has ended: {session.terminal.last_lines(SCREEN_LINES)}")
        now = session.look()
        if now.status == "unknown" and self._question is not None:  # a new conversation is no answer
            return None
        is_taken = self._wake in now.wakes
        seen = (now.status, self._wake, is_taken, now.last_words, now.doing, now.tokens.total(), now.error)
        self._same_looks, self._seen = (self._same_looks + 1 if seen == self._seen else 1), seen
        if self._same_looks == 1:
            self._waits = False
            self._close_question("It was answered at the terminal.")
            self._context.progress(now.doing[:PROGRESS_CHARS_MAX] if is_taken and now.doing else "woken")
        if self.run.usage:
            self._job.note(self.run)
        if now.status == "busy" and is_taken and limited_until(now.error, self._settings.runtime.now_us()):
            raise Trouble(now.error)
        if now.status == "idle" and is_taken and self._same_looks >= STILL_LOOKS:
            return self._after_turn()
        patience = BLOCKED_LOOKS if now.status == "blocked" else PATIENCE_SECONDS / LOOK_SECONDS
        if now.status != "busy" and self._same_looks >= patience:
            self._ask(f"it waits for an answer at its terminal:\n{session.terminal.last_lines(SCREEN_LINES)}")
        return None

    def _after_turn(self) -> str | None:
        now = self._session.activity
        if now.error:
            raise Trouble(now.error)
        words = now.last_words.strip()
        last = task_prompt.last_line(words)
        if last.rstrip(" *`_.") == task_prompt.DONE:
            return words.rpartition("\n")[0].strip()
        if last.startswith(task_prompt.FAILED) or is_limit(words) or not is_held(self._context):
            return words
        self._ask(words or "its turn was interrupted. What is it to do?")
        return None

    def _ask(self, what: str) -> None:
        """Ask a person, once for each time that the session stands still."""
        if not self._waits:
            name, self._waits = self._session.name, True
            question = f"{name}: {what[-QUESTION_CHARS_MAX:]}\n(tessera open {name})"
            self._question = self._context.ask(question).question_id
            self._context.progress("waits for a person")
            self._settings.say(question)

    def _close_question(self, answer: str) -> None:
        if self._question is not None:
            with suppress(TesseraError):  # a person was quicker, or this key may not answer
                self._context.store.answer(self._question, answer, worker=self._context.lease.worker)
            self._question = None
