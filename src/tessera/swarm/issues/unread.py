"""Get an agent to read the comments that arrived after its run, or say on the issue that none will."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from tessera.core.errors import Forbidden, ScopeDenied
from tessera.features.queue.models import Note, TaskView
from tessera.library import Tessera
from tessera.swarm import blockers, config
from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.forges.model import Comment, Forge, ForgeError, ForgeNotFound, Issue
from tessera.swarm.issues import relay, topics
from tessera.swarm.landing import advances
from tessera.swarm.landing.candidate import Candidate
from tessera.swarm.lifecycle import origin
from tessera.swarm.lifecycle.outcomes import NeedsChanges
from tessera.swarm.lifecycle.work import Cause
from tessera.swarm.pull_requests import feedback, texts
from tessera.swarm.runners.committing.commit_message import summary_of
from tessera.swarm.runners.prompts import issue_messages
from tessera.worker import Failed

ROUNDS_MAX: Final = 20  # which ends a dialogue with an auto-responder; requeueing allows one more


@dataclass(frozen=True)
class UnreadComments:
    """Keeps a branch from landing while its issue has comments that no agent has read."""

    forge: Forge
    settings: config.Forge

    def read(self, candidate: Candidate) -> list[Note]:
        """Read the issue now, post the agent's reply there, and return the messages that are still unread."""
        forge = self.forge
        store = candidate.context.store
        found = origin.issue_of(store, candidate.task, forge.repository) if self.settings.issues else None
        if found is None:
            return []
        number, task_id = found
        with suppress(ForgeNotFound):
            issue = forge.issue(number)
            comments = forge.comments(number)
            relay.relay(forge, store, issue, comments, task_id, self.settings.trusted)
            self._reply(candidate, number, comments)
        return issue_messages.unread(store, candidate.task)

    def hold(self, candidate: Candidate) -> NeedsChanges | None:
        """Return the outcome that gives the unread comments to an agent, or None if there are none."""
        context = candidate.context
        try:
            notes = [] if candidate.is_unchanged else self.read(candidate)
        except ForgeError as error:
            problem = f"cannot read the comments on its issue: {error}"
            raise Blocked(Kind.REMOTE, problem, self.settings.poll_seconds) from error
        if not notes:
            return None
        is_spent = candidate.causes.count(Cause.COMMENTS) >= ROUNDS_MAX
        if is_spent and context.store.task(context.lease.task_id).requeued_from is None:
            raise Failed(f"its issue still has new comments after {ROUNDS_MAX} rounds. Retry it to continue")
        why = ["The issue has new comments.", feedback.describe_messages(notes), feedback.HOW_TO_REPLY]
        return NeedsChanges("\n\n".join(why), Cause.COMMENTS)

    def hold_early(self, candidate: Candidate) -> NeedsChanges | None:
        """Call `hold` before a review and a check are paid for.

        Do nothing if the landing has a person's decision to apply, or may have been merged before a crash.
        """
        context = candidate.context
        own = (asked for asked in context.handover.questions if asked.task_id == context.lease.task_id)
        if advances.read(context) or any(asked.answered_at and not asked.withdrawn_at for asked in own):
            return None
        return self.hold(candidate)

    def _reply(self, candidate: Candidate, number: int, comments: Sequence[Comment]) -> None:
        notes = issue_messages.first_read_by(candidate.context.store, candidate.task)
        if not notes or texts.own_comments(self.forge, comments, "reply", notes[-1].note_id):
            return
        answer = summary_of(str(candidate.output.get("answer") or ""))
        result = ", and has changed nothing" if candidate.reply else ""
        text = f"The agent has read the new text on this issue{result}."
        text += f"\n\n{texts.quotation(answer, topics.QUESTION_CHARS_MAX)}"
        texts.comment_if_allowed(self.forge, number, "reply", notes[-1].note_id, text.strip())


def wake_landings(store: Tessera, task_id: str, announced: set[str]) -> bool:
    """Wake the landings of a task and its subtasks for the unread messages that are not in `announced`.

    Those are added to `announced`. Return False if this must be repeated, because a landing is running.
    """
    is_done = True
    for member in relay.family(store, task_id):
        if member.task and member.landing and member.state in relay.UNFINISHED:
            new = {note.note_id for note in issue_messages.unread(store, member.task)} - announced
            if new and member.landing.state == "leased":
                is_done = False
            elif new:
                _wake(store, member.landing)
                announced |= new
    return is_done


def _wake(store: Tessera, landing: TaskView) -> None:
    if landing.state == "ready":
        with suppress(Forbidden, ScopeDenied):  # such a key's landings have short delays
            store.edit_tasks([landing.task_id], delay_seconds=0)
        return
    for asked in store.questions(landing.task_id, open=True).questions:
        if asked.purpose == "review":  # of work that the comment may change
            blockers.withdraw(store, asked)


def refuse(
    forge: Forge, store: Tessera, issue: Issue, comments: Sequence[Comment], task_id: str, why: str
) -> bool:
    """Say once on the issue which text an ended task has not acted on. Return True if that was news."""
    notes = issue_messages.unread(store, store.task(task_id))
    if not notes or texts.own_comments(forge, comments, texts.UNREAD, str(notes[-1].subject)):
        return False
    text = f"No agent has acted on the latest comments or edits here, because {why}"
    texts.comment_if_allowed(forge, issue.number, texts.UNREAD, str(notes[-1].subject), text)
    return True
