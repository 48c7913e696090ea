"""The board that tracks coding agents' tasks (`/admin/team`), with one card per task.

This module also has each task's detail page, and the actions that steer, redo, retry and cancel tasks.
The page of a job uses the same actions.

A card stands for a *change*. A `verdict` here is what git shows of landed work, such as that it is missing
from the branch. A *forge* is a host of pull requests, such as GitHub.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

import msgspec

from tessera import models
from tessera.access import grants
from tessera.access.guard import Guarded
from tessera.changes import cancelling, cards, problems, steering
from tessera.changes.acceptance import ACCEPT
from tessera.changes.cards import AskBoard, Board
from tessera.changes.git_history import landed
from tessera.changes.names import POLLING_QUEUE_SUFFIX
from tessera.changes.state import Stage
from tessera.changes.stored import Landed
from tessera.core.errors import InvalidRequest, InvalidState
from tessera.library import Tessera
from tessera.queue.models import TaskRef
from tessera.server.http.responses import Response
from tessera.server.pages import diff_views
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.monitoring.attention import DESTINATIONS
from tessera.server.pages.page_request import PageActions, PageRequest, check_query, done, with_store
from tessera.server.pages.rendering import path_of
from tessera.server.pages.task_pages.job_list import FIRST_JOBS, JOBS
from tessera.server.pages.task_pages.transcripts import RECENT, by_attempt, heading_of

COLUMN_CARDS_MAX: Final = 10
PAGE_CARDS_MAX: Final = 100  # on the page of one stage
_PAGE: Final = re.compile(r"[1-9][0-9]{0,5}")
_BOARD = Guarded(cards.board, None)
_DETAILS = Guarded(cards.details, None)
_CARD = Guarded(cards.card_of, None)
_CHANGES = Guarded(cards.changes_of, None)


class ChangeState(NamedTuple):
    """What the page or the row of a stored task shows about the change that it belongs to."""

    stage: str
    note: str
    since: int


async def summary(actions: PageActions, request: PageRequest) -> Board | None:
    """Return the number of coding agent tasks in each stage, or None if there are no such tasks.

    Only queues that the signed-in user can access are counted.
    """
    board: Board = await actions.read(request, _BOARD, AskBoard(limit=0))
    return board if board.total else None


async def change_states(
    actions: PageActions, request: PageRequest, task_ids: list[str]
) -> dict[str, ChangeState]:
    """Return the state of the change that each task belongs to, if any, checked against git."""
    changes = await actions.read(request, _CHANGES, task_ids) if task_ids else {}
    landings: dict[landed.TaskIds, Landed] = {
        tuple(each.task_ids): each.change.landed for each, _ in changes.values() if each.change.landed
    }
    verdicts = (
        await asyncio.to_thread(landed.in_own_branches, actions.git_for(request), landings)
        if landings
        else {}
    )
    states = {}
    for task_id, (loaded, position) in changes.items():
        verdict = verdicts.get(tuple(loaded.task_ids))
        stage = landed.shown_stage(position.stage, verdict)
        note = f"This work {verdict.detail}." if verdict and verdict.detail else position.note
        states[task_id] = ChangeState(stage, note, position.since)
    return states


class TeamPages(Handlers):
    """Handlers for `/admin/team`."""

    async def board(self, request: PageRequest) -> Response:
        """Show the board: the first task cards of every stage, or a page of one stage's cards."""
        fields = request.fields
        check_query(fields, "queue", "stage", "page", "added")
        if fields.get("stage") and fields["stage"] not in tuple(Stage):
            raise InvalidRequest(f"stage: must be one of {', '.join(Stage)}")
        page = fields.get("page") or "1"
        if not _PAGE.fullmatch(page):
            raise InvalidRequest("page: must be a positive integer")
        params = AskBoard(COLUMN_CARDS_MAX, fields.get("queue") or None)
        if fields.get("stage"):
            offset = (int(page) - 1) * PAGE_CARDS_MAX
            params = AskBoard(PAGE_CARDS_MAX, params.queue, Stage(fields["stage"]), offset)
        board: Board = await self._actions.read(request, _BOARD, params)
        return await self._attention.page(
            request,
            "team.html",
            board=board,
            verdicts=await self._verdicts(request, board.cards.get(Stage.LANDED, ())),
            asked=params,
            page=int(page),
            destinations=await self._actions.read(request, DESTINATIONS, None),
            jobs=None if params.stage else await self._actions.read(request, JOBS, FIRST_JOBS),
            added=fields.get("added"),
            warnings=await self._forge_questions(request, board),
        )

    async def _verdicts(self, request: PageRequest, shown: Iterable[cards.Card]) -> dict[str, landed.Verdict]:
        """Return what git shows of the cards' landed work, by task id."""
        landings: dict[landed.TaskIds, Landed] = {
            (card.task_id,): card.landed for card in shown if card.landed
        }
        verdicts = await asyncio.to_thread(landed.in_own_branches, self._actions.git_for(request), landings)
        return {task_ids[0]: verdict for task_ids, verdict in verdicts.items()}

    async def _forge_questions(self, request: PageRequest, board: Board) -> list[tuple[str, str, bool]]:
        """Return `(id, text, is_problem)` for each open question of the tasks that poll a forge.

        These tasks have no card. One serves all the queues of a team, so the board's filter does not apply.
        """
        visible = (await self._attention.summary(request)).health.queues
        questions: list[models.Question] = []
        for queue in sorted(visible.keys() & {name + POLLING_QUEUE_SUFFIX for name in board.queues}):
            params = models.ListQuestions(queue=queue, open=True)
            questions += (await self._actions.read(request, "questions", params)).questions
        return [
            (
                question.question_id,
                "\n".join(problems.description_in(question.question)).strip(),
                question.purpose == "problem",
            )
            for question in questions
        ]

    async def card(self, request: PageRequest) -> Response:
        """Show the detail page of a change. The id of any of its tasks leads to it."""
        check_query(request.fields, *diff_views.QUERY)
        details: cards.Details = await self._actions.read(request, _DETAILS, TaskRef(request.task_id()))
        recent = [
            step
            for task_id in details.part_ids
            for step in await self._actions.read(request, RECENT, TaskRef(task_id))
        ]
        verdict = (await self._verdicts(request, [details.card])).get(details.card.task_id)
        notes = [
            note
            for step in recent
            for note in (await self._actions.read(request, "handover", TaskRef(step.task.task_id))).notes
        ]
        return await self._attention.page(
            request,
            "team_task.html",
            messages={entry.note_id: entry for entry in notes if entry.kind == "message"},
            details=details,
            card=details.card,
            verdict=verdict,
            stage=landed.shown_stage(details.card.position.stage, verdict),
            work=details.work,
            diff_view=await diff_views.of_work(self._actions, request, details.work),
            transcripts=[(step, by_attempt(step.entries, heading_of(step))) for step in recent],
        )

    async def retry(self, request: PageRequest) -> Response:
        """Retry a failed or cancelled task. Its agent receives the form's advice.

        Without advice, nothing happens if the task has already been retried.
        """
        card = await self._card(request)
        advice = request.form_text("text")
        if card.is_dropped:
            raise InvalidState("this attempt was dropped, because another one was picked")
        if not card.can_retry and advice:
            raise InvalidState("the task was already retried, so your advice was not sent")
        if not card.can_retry:
            return self._done(request, card, "The task was already retried.")
        try:
            await with_store(
                self._actions, request, lambda store, name: steering.retry(store, card.last_id, advice, name)
            )
        except InvalidState:
            if advice or (await self._card(request)).last_id == card.last_id:
                raise
        return self._done(request, card, "Retrying with your advice." if advice else "Retrying.")

    async def cancel(self, request: PageRequest) -> Response:
        """Cancel a task at any stage. A failed one is dismissed, so that it does not need the user."""
        card = await self._card(request)
        if card.can_cancel:
            reason = f"Cancelled on {'the page of its job' if 'job' in request.form else 'the team board'}"
            await with_store(
                self._actions, request, lambda store, _: cancelling.cancel(store, card.last_id, reason)
            )
        elif card.position.stage is Stage.FAILED:
            await with_store(self._actions, request, lambda store, _: store.dismiss_tasks([card.last_id]))
        elif card.position.stage is not Stage.CANCELLED:
            raise InvalidState("the task has already ended, so it was not cancelled")
        return self._done(request, card, "Task cancelled.")

    async def decide(self, decision: str, request: PageRequest) -> Response:
        """Accept or refuse a task that changed nothing. The path names the task that asked."""
        card = await self._card(request)
        ask = card.position.ask
        if not (ask and ask.is_acceptance and ask.task_id == request.task_id()):
            raise InvalidState("this result is no longer waiting to be accepted: reload the task's page")
        params = models.AnswerQuestion(question_id=ask.question_id, answer=msgspec.Raw(f'"{decision}"'))
        await self._actions.write(request, "answer", params)
        return self._done(request, card, "Accepted." if decision == ACCEPT else "Refused.")

    async def tell(self, request: PageRequest) -> Response:
        """Send a message to a task's agent."""
        card, delivery = await self._steer(request, steering.tell)
        return self._done(request, card, f"Message sent. {delivery}")

    async def redo(self, request: PageRequest) -> Response:
        """Have an agent do a finished task again, with a comment."""
        card, task_id = await self._steer(request, steering.redo)
        now: cards.Card = await self._actions.read(request, _CARD, TaskRef(task_id))
        if now.task_id != card.task_id:
            return self._done(request, now, "An agent will work on your comment in this follow-up.")
        return self._done(request, card, "An agent will redo the task with your comment.")

    async def _steer(
        self, request: PageRequest, action: Callable[[Tessera, str, str, str], str]
    ) -> tuple[cards.Card, str]:
        grants.require_admin(request.caller)
        card = await self._card(request)
        text = request.required_text("text")
        result = await with_store(
            self._actions, request, lambda store, name: action(store, card.task_id, text, name)
        )
        return card, result

    async def _card(self, request: PageRequest) -> cards.Card:
        return await self._actions.read(request, _CARD, TaskRef(task_id=request.task_id()))

    def _done(self, request: PageRequest, card: cards.Card, result: str) -> Response:
        """Show a result on the job or the board if the form came from there, or else on the task's page."""
        self._attention.invalidate(request)
        if job := request.form_value("job"):
            return done(request, path_of("admin", "tasks", job, "workflow"), result)
        boards = [
            path_of("admin", "team", queue=queue, stage=stage)
            for queue in (None, card.queue)
            for stage in (None, *Stage)
        ]
        next_path = request.form_value("next")
        path = next_path if next_path in boards else path_of("admin", "team", "tasks", card.task_id)
        return done(request, path, result)
