"""Pass what trusted accounts write on an issue to the agents that work on its task.

Each new, edited or deleted comment becomes a message, which is stored as a `Note` on the task. The note's
subject names the comment and its version, so nothing is delivered twice.

Comments can also arrive after the agent has finished, while its work is landing. `UnreadComments` then sends
the work back to an agent. If the task has already ended, `refuse_unread` says on the issue that no agent will
read them.

Why: docs/decisions/coding-agents.md#a-comment-is-a-message
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from tessera.changes.change import Cause, Phase
from tessera.changes.lookups import find_change
from tessera.changes.models import StoredChange
from tessera.changes.problems import Kind
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import NOTE_BYTES_MAX, PAGE_MAX
from tessera.landing.issues import conversation, issue_tasks
from tessera.landing.lifecycle import checkpoint, issue_messages, origin
from tessera.landing.lifecycle.commit_message import summary_of
from tessera.landing.lifecycle.held_change import held, is_retry_of_phase
from tessera.landing.lifecycle.outcomes import NeedsChanges, Postponed
from tessera.landing.lifecycle.team_tasks import own_questions
from tessera.landing.lifecycle.work import fitted
from tessera.landing.merging import destinations
from tessera.landing.merging.candidate import Candidate
from tessera.landing.pull_requests import activity, texts
from tessera.library import Tessera
from tessera.queue.models import Note, Question, TaskView
from tessera.repository import blockers, config
from tessera.repository.blockers import Blocked
from tessera.repository.forges.model import Comment, Forge, ForgeError, ForgeNotFound, ForgeUnavailable, Issue
from tessera.repository.forges.quotations import LEFT_OUT, without_untrusted

DESCRIPTION: Final = "description"
_QUOTATION: Final = re.compile(rf"^ {{0,3}}>.*|{re.escape(LEFT_OUT.strip())}", re.MULTILINE)
OUTAGE_POLLS: Final = 5  # before a landing counts as blocked; the poller gives up after as many
_OUTAGES: Final = "forge_outages"  # in the merge worker's checkpoint


def relay(
    forge: Forge,
    store: Tessera,
    issue: Issue,
    comments: Sequence[Comment],
    task_id: str,
    listed: Collection[str],
) -> None:
    """Store the missing messages for an issue's task. This is safe to repeat, and to call concurrently."""
    task_and_subtasks = list(family(store, task_id))
    if not task_and_subtasks:
        return
    task = task_and_subtasks[0].task
    notes = issue_messages.received(store, task_and_subtasks[0])
    stored_subjects = {note.subject for note in notes}
    latest = _latest_versions(notes)
    items = list(_changes_since(forge, issue, comments, str(task.brief.get("do")), latest, listed))
    used_as_answers = set(map(str, answer_ids(forge, store, comments, task_and_subtasks))) if items else set()
    for item in (each for each in items if each.name not in used_as_answers):
        # The number distinguishes an edit that restores an earlier version.
        number, version = latest.get(item.name, (0, ""))
        if version != item.version:
            number += 1
        for position, part in enumerate(_split(issue_tasks.cleaned(item.text))):
            subject = f"{issue_messages.SUBJECT_PREFIX}{item.name}:{number}:{item.version}:{position}"
            if subject not in stored_subjects:
                author = conversation.on_the_forge(item.author)
                notes.append(store.note(part, task.task_id, worker=author, kind="message", subject=subject))
    for member in task_and_subtasks[1:]:
        if notes and not member.has_ended:
            _copy(store, notes, member)


def family(store: Tessera, task_id: str) -> Iterator[StoredChange]:
    """Yield a task's change, and then those of its subtasks at any depth."""
    if found := find_change(store, task_id):
        yield found
        for child in found.task.children:
            yield from family(store, child)


def _latest_versions(notes: Sequence[Note]) -> dict[str, tuple[int, str]]:
    """Return the number and version of the newest message about each item, by the item's name."""
    latest = {}
    for note in notes:
        match str(note.subject).split(":"):
            case [_, name, number, version, _] if number.isdecimal():
                latest[name] = int(number), version
    return latest


def _split(message: str) -> Iterator[str]:
    """Yield the parts of a message, each of which fits in a note."""
    while message := message.strip():
        part = fitted(message, NOTE_BYTES_MAX)
        yield part
        message = message[len(part) :]


def _copy(store: Tessera, notes: Sequence[Note], subtask: StoredChange) -> None:
    stored = {note.subject for note in issue_messages.received(store, subtask)}
    for note in notes:
        if note.subject not in stored:
            store.note(
                note.text, subtask.task.task_id, worker=note.worker, kind="message", subject=note.subject
            )


def update_task_text(
    forge: Forge, store: Tessera, issue: Issue, comments: Sequence[Comment], task_id: str
) -> bool:
    """Give a task the current text of `issue` if possible. Otherwise `relay` sends the changes as messages.

    Return False if the issue names a new dependency, which the store cannot add to a task.
    """
    described = issue_tasks.read_text(forge, issue, comments)
    with suppress(NotFound, Forbidden, ScopeDenied):
        found = store.code_change(task_id)
        stored = found.task
        if described is None or described.text == (before := str(stored.brief.get("do"))):
            return True
        if not {*described.depends_on} <= {*issue_tasks.dependencies_in(before)}:
            return False
        change = found.change
        is_first_try = change.phase is Phase.WORKING and not change.returned and len(found.task_ids) == 1
        has_run = stored.failures or stored.parks or stored.children or found.checkpoint is not None
        if not is_first_try or has_run:
            return True
        if not issue_messages.received(store, found):  # the new text would repeat them
            edit = {**stored.brief, "do": described.text}
            store.edit_tasks([stored.task_id], brief=edit, title=described.title or None)
    return True


class Item(NamedTuple):
    """The current state of a comment or the description, worded for an agent."""

    name: str  # a comment's id, or `DESCRIPTION`
    version: str  # changes with each edit
    author: str
    text: str


def _changes_since(
    forge: Forge,
    issue: Issue,
    comments: Sequence[Comment],
    known: str,
    sent: Collection[str],
    listed: Collection[str],
) -> Iterator[Item]:
    """Yield what differs from the task's text `known`, and the current state of the items named in `sent`.

    A bot's comments count only if its account is in `listed`.
    """
    description = Comment(0, issue.author, f"{issue.title}\n\n{issue.body}", "")
    later = comments
    if forge.is_trusted(issue.author):
        is_same = _spaced(known).startswith(f"{_spaced(description.body)} {issue_tasks.COMMENT.strip()} ")
        if DESCRIPTION in sent or not (is_same or _spaced(known) == _spaced(description.body)):
            edit = f"The task's description was edited. It now reads:\n\n{description.body}"
            yield Item(DESCRIPTION, texts.digest(description.body), issue.author, edit)
    else:
        later = _after_adoption(forge, comments, issue_tasks.description_in(known))
    quotable = [description, *comments]
    missing = Counter(_parts(known))
    missing -= Counter(_parts(description.body))
    for comment in later:
        name = str(comment.id)
        parts = Counter(_parts(f"{issue_tasks.COMMENT}{comment.author}:\n{comment.body}"))
        if name not in sent and parts <= missing:
            missing -= parts
        elif _is_wanted(forge, comment, listed) or (name in sent and forge.is_trusted(comment.author)):
            body = texts.without_prefix(without_untrusted(comment, quotable, forge.is_trusted))
            # Bots keep updating their summaries, so their edits do not count.
            version = texts.digest("" if texts.is_bot(comment.author) else comment.body)
            yield Item(
                name,
                version,
                comment.author,
                f"Comment {name} on the issue (this replaces any earlier version):\n\n{body}",
            )
    for name in sorted({*filter(str.isdecimal, sent)} - {str(each.id) for each in comments}):
        yield Item(
            name, "deleted", "Tessera", f"Comment {name} on the issue was deleted. It no longer applies."
        )
    for part in () if known.endswith(issue_tasks.TRUNCATED) else missing:
        if not texts.is_bot(part.partition(":")[0]):
            notice = (
                f"This comment in the task's text was edited or deleted, and no longer applies:\n\n{part}"
            )
            yield Item(f"text-{texts.digest(part)}", "deleted", "Tessera", notice)


def _is_wanted(forge: Forge, comment: Comment, listed: Collection[str]) -> bool:
    return not issue_tasks.is_for_tessera(comment) and texts.reaches_agent(forge, comment, listed)


def _after_adoption(forge: Forge, comments: Sequence[Comment], description: str) -> Sequence[Comment]:
    """Return the comments after the one that gave a task its `description`, or all if that has changed."""
    for position, comment in enumerate(comments):
        is_same = _spaced(comment.body) == _spaced(f"{issue_tasks.ADOPT} {description}")
        if is_same and forge.is_trusted(comment.author):
            return comments[position + 1 :]
    return comments


def _parts(task_text: str) -> list[str]:
    """Return the comments in a task's text, without their quotations, which may have been left out."""
    parts = issue_tasks.cleaned(task_text).split(issue_tasks.COMMENT)[1:]
    return [_spaced(_QUOTATION.sub("", part)) for part in parts]


def _spaced(words: str) -> str:
    """Return `words` with each run of whitespace replaced by one space, for comparisons."""
    return " ".join(issue_tasks.cleaned(words).split())


def answer_ids(
    forge: Forge, store: Tessera, comments: Sequence[Comment], family: Iterable[StoredChange]
) -> set[int]:
    """Return the ids of the comments that were, or may yet be, taken as answers by a task in `family`.

    These must not also be delivered as comments. The acknowledgements on the forge do not list them all: one
    follows its answer, and a crash can prevent it.
    """
    comment_ids = texts.answer_ids(forge, comments)
    if not texts.own_comments(forge, comments, conversation.TOPIC_KEY):
        return comment_ids
    for found in family:
        advice = _advice_to(store, found)
        is_landing = found.change.phase is Phase.LANDING
        for task_id in found.task_ids:
            is_last = task_id == found.task.task_id
            has_failed = is_last and found.task.state == "dead"
            comment_ids |= _retries(_replies(forge, comments, task_id), advice, is_awaited=has_failed)
            for question in store.questions(task_id, limit=PAGE_MAX).questions:
                replies = list(_replies(forge, comments, question.question_id))
                is_open = is_last and not question.answered_at
                is_awaited = is_open and not conversation.is_approval(question, is_landing)
                comment_ids |= {
                    each.id for each, body in replies if _answers(question, each.author, body, is_awaited)
                }
                if question.purpose == "acceptance":
                    comment_ids |= _retries(replies, advice, is_awaited=is_awaited)
    return comment_ids


def _retries(replies: Iterable[tuple[Comment, str]], used: set[str], *, is_awaited: bool) -> set[int]:
    """Return the ids of the replies that retry a task with advice which was `used`, or may still be."""
    advice = {comment.id: conversation.advice_in(body) for comment, body in replies}
    return {comment_id for comment_id, text in advice.items() if text and (is_awaited or text in used)}


def _replies(forge: Forge, comments: Sequence[Comment], key: str) -> Iterator[tuple[Comment, str]]:
    """Yield each comment after the topic `key`, with the text that the topic receives."""
    for posted in texts.own_comments(forge, comments, conversation.TOPIC_KEY, key)[:1]:
        for reply in comments[comments.index(posted) + 1 :]:
            yield reply, without_untrusted(reply, comments, forge.is_trusted)


def _answers(asked: Question, author: str, body: str, is_awaited: bool) -> bool:
    """Return True if a comment was the answer to `asked`, or could be while that is still awaited."""
    meanings = conversation.answers_to(asked, body)
    if asked.answered_at:
        return asked.answered_by == conversation.on_the_forge(author) and asked.answer in meanings
    return is_awaited and bool(meanings)


def _advice_to(store: Tessera, found: StoredChange) -> set[str]:
    """Return the texts with which a task was retried."""
    messages = issue_messages.all_messages(store, found.task_ids)
    returned = found.change.returned
    requests = returned.requests if returned else ()
    return {*(note.text for note in messages), *(each.partition("\n\n")[2] for each in requests)}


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
        issue_and_task = (
            origin.issue_of(store, candidate.task, forge.repository) if self.settings.issues else None
        )
        if issue_and_task is None:
            return []
        number, task_id = issue_and_task
        with suppress(ForgeNotFound):
            issue = forge.issue(number)
            comments = forge.comments(number)
            relay(forge, store, issue, comments, task_id, self.settings.trusted)
            self._reply(candidate, number, comments)
        return issue_messages.unread(store, held(candidate.context))

    def answers_in(self, candidate: Candidate, comments: Sequence[Comment]) -> set[int]:
        """Return the ids of the comments that have reached the task as answers."""
        store = candidate.context.store
        return answer_ids(self.forge, store, comments, family(store, candidate.task.task_id))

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
            notes = issue_messages.unread(context.store, held(context))
        if not notes:
            return None
        is_at_limit = candidate.causes.count(Cause.COMMENTS) >= issue_messages.RUNS_MAX
        if is_at_limit and not is_retry_of_phase(context):
            raise issue_messages.endless_dialogue()
        why = ["The issue has new comments.", activity.describe_messages(notes), activity.HOW_TO_REPLY]
        return NeedsChanges("\n\n".join(why), Cause.COMMENTS)

    def hold_early(self, candidate: Candidate) -> NeedsChanges | Postponed | None:
        """Call `hold` before a review and a check are paid for.

        Do nothing if the landing has a person's decision to apply, or may have been merged before a crash.
        """
        context = candidate.context
        questions = own_questions(context)
        if destinations.read_advance(context) or any(
            question.answered_at and not question.withdrawn_at for question in questions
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
        notes = issue_messages.newly_read(candidate.context.store, held(candidate.context))
        if not notes or texts.own_comments(self.forge, comments, "reply", notes[-1].note_id):
            return
        answer = summary_of(candidate.answer)
        # `candidate.reply` is set if the agent has only replied, and left its branch as it was.
        result = ", and has changed nothing" if candidate.reply else ""
        text = f"The agent has read the new text on this issue{result}."
        text += f"\n\n{texts.quotation(answer, conversation.QUESTION_CHARS_MAX)}"
        texts.comment_if_allowed(self.forge, number, "reply", notes[-1].note_id, text.strip())


def wake_landings(store: Tessera, task_id: str, announced: set[str]) -> bool:
    """Wake a task and its subtasks if they are landing, for the unread messages that are not in `announced`.

    Those are added to `announced`. Return False if this must be repeated, because the merge worker holds one.
    """
    is_done = True
    for member in family(store, task_id):
        if member.change.phase is Phase.LANDING and not member.has_ended:
            new = {note.note_id for note in issue_messages.unread(store, member)} - announced
            if new and member.task.state == "leased":
                is_done = False
            elif new:
                _wake(store, member.task)
                announced |= new
    return is_done


def _wake(store: Tessera, landing: TaskView) -> None:
    """Make a landing change run now: end its delay, or withdraw its request for a review."""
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
    notes = issue_messages.unread(store, store.code_change(task_id))
    if not notes or texts.own_comments(forge, comments, texts.UNREAD, str(notes[-1].subject)):
        return False
    text = f"No agent has acted on the latest comments or edits here, because {why}"
    texts.comment_if_allowed(forge, issue.number, texts.UNREAD, str(notes[-1].subject), text)
    return True
