"""Get an agent to read the comments that arrived after its run, or say on the issue that none will."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from tessera.changes.names import Cause
from tessera.changes.problems import Kind
from tessera.core.errors import Forbidden, ScopeDenied
from tessera.landing.issues import conversation, relay
from tessera.landing.lifecycle import checkpoint, issue_messages, origin
from tessera.landing.lifecycle.commit_message import summary_of
from tessera.landing.lifecycle.outcomes import NeedsChanges, Postponed
from tessera.landing.lifecycle.tasks import own_questions
from tessera.landing.merging import advances
from tessera.landing.merging.candidate import Candidate
from tessera.landing.pull_requests import activity, texts
from tessera.library import Tessera
from tessera.queue.models import Note, TaskView
from tessera.repository import blockers, config
from tessera.repository.blockers import Blocked
from tessera.repository.forges.model import Comment, Forge, ForgeError, ForgeNotFound, ForgeUnavailable, Issue

OUTAGE_POLLS: Final = 5  # before a landing counts as blocked; the poller gives up after as many
_OUTAGES: Final = "forge_outages"  # in the landing's checkpoint


@dataclass(frozen=True)
class UnreadComments:
    """Keeps a branch from landing while its issue has comments that no agent has read."""

    forge: Forge
    settings: config.Forge
    say: Callable[[str], object]
    waits_for_forge: bool  # False for `tessera land`, whose --drain has no way to give up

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

    def answers_in(self, candidate: Candidate, comments: Sequence[Comment]) -> set[int]:
        """Return the ids of the comments that have reached the task as answers."""
        store = candidate.context.store
        return relay.answer_ids(self.forge, store, comments, relay.family(store, candidate.task.task_id))

    def hold(self, candidate: Candidate) -> NeedsChanges | Postponed | None:
        """Return the outcome that gives the unread comments to an agent, or None if there are none."""
        context = candidate.context
        try:
            notes = [] if candidate.is_unchanged else self.read(candidate)
        except ForgeError as error:
            problem = f"cannot read the comments on its issue: {error}"
            if self.waits_for_forge:
                return self._wait(candidate, error, problem)
            self.say(f"warning: {candidate.title}: {problem}")
            notes = issue_messages.unread(context.store, candidate.task)
        if not notes:
            return None
        is_spent = candidate.causes.count(Cause.COMMENTS) >= issue_messages.RUNS_MAX
        if is_spent and context.store.task(context.lease.task_id).requeued_from is None:
            raise issue_messages.endless_dialogue()
        why = ["The issue has new comments.", activity.describe_messages(notes), activity.HOW_TO_REPLY]
        return NeedsChanges("\n\n".join(why), Cause.COMMENTS)

    def hold_early(self, candidate: Candidate) -> NeedsChanges | Postponed | None:
        """Call `hold` before a review and a check are paid for.

        Do nothing if the landing has a person's decision to apply, or may have been merged before a crash.
        """
        context = candidate.context
        own = own_questions(context)
        if advances.read_advance(context) or any(
            asked.answered_at and not asked.withdrawn_at for asked in own
        ):
            return None
        return self.hold(candidate)

    def _wait(self, candidate: Candidate, error: ForgeError, problem: str) -> Postponed:
        """Wait out a short outage. Raise `Blocked`, on which `--drain` gives up, for any other problem."""
        outages = checkpoint.read(candidate.context, _OUTAGES) or 0
        if not isinstance(error, ForgeUnavailable) or outages >= OUTAGE_POLLS:
            raise Blocked(Kind.REMOTE, problem, self.settings.poll_seconds) from error
        checkpoint.save(candidate.context, _OUTAGES, outages + 1)
        return Postponed(max(error.retry_seconds, self.settings.poll_seconds))

    def _reply(self, candidate: Candidate, number: int, comments: Sequence[Comment]) -> None:
        notes = issue_messages.first_read_by(candidate.context.store, candidate.task)
        if not notes or texts.own_comments(self.forge, comments, "reply", notes[-1].note_id):
            return
        answer = summary_of(candidate.answer)
        result = ", and has changed nothing" if candidate.reply else ""
        text = f"The agent has read the new text on this issue{result}."
        text += f"\n\n{texts.quotation(answer, conversation.QUESTION_CHARS_MAX)}"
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


def refuse_unread(
    forge: Forge, store: Tessera, issue: Issue, comments: Sequence[Comment], task_id: str, why: str
) -> bool:
    """Say once on the issue which text an ended task has not acted on. Return True if that was news."""
    notes = issue_messages.unread(store, store.task(task_id))
    if not notes or texts.own_comments(forge, comments, texts.UNREAD, str(notes[-1].subject)):
        return False
    text = f"No agent has acted on the latest comments or edits here, because {why}"
    texts.comment_if_allowed(forge, issue.number, texts.UNREAD, str(notes[-1].subject), text)
    return True
