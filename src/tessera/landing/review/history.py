"""Add the context of a review: the task, earlier comments, and the changes since a person's last verdict."""

from __future__ import annotations

from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from tessera.changes.calls import call_in
from tessera.changes.reviews import diffs, questions
from tessera.changes.reviews.verdicts import Review, Revision, Verdict, review_in
from tessera.core.limits import PAGE_MAX
from tessera.landing.lifecycle import tasks
from tessera.landing.lifecycle.prompt_text import whole_request
from tessera.landing.lifecycle.work import Cause, fitted, split_brief
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.merge_commits import History
from tessera.library import Tessera
from tessera.repository.git import provenance
from tessera.repository.git.command import GitError, joined
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree

# The limit for a review's diffs, description and earlier comments together. With the reviewer agent's
# verdict, it keeps a review below 58 KiB.
CONTENT_CHARS_MAX: Final = 40_000
DESCRIPTION_BYTES_MAX: Final = 2_000
COMMENTS_BYTES_MAX: Final = 6_000
REASON_BYTES_MAX: Final = 200  # of a round that no comment has caused
FILES_NAMED_MAX: Final = 5


class Baseline(NamedTuple):
    """The work that a person last reviewed, applied to the current target branch."""

    tree: str
    revision: Revision  # without its diff yet


def answer_to(store: Tessera, landing_id: str, review: Review) -> tuple[Verdict, str] | None:
    """Return `(verdict, name)` for the person who answered `review`, or None if no one has.

    Verdicts on a different commit or diff do not count.
    """
    subject = questions.subject_for(review)
    for asked in reversed(store.questions(landing_id, limit=PAGE_MAX).questions):
        if (asked.purpose, asked.subject) == ("review", subject) and asked.answer is not None:
            return questions.verdict_in(asked.answer), asked.answered_by or "the store's owner"
    return None


def _baseline(repository: Repository, worktree: Worktree, candidate: Candidate, onto: str) -> Baseline | None:
    """Apply the commit that a person last decided on to `onto`. Return None if there is none to use.

    A diff from the result contains none of the target's changes, however the branch was rewritten. Files that
    conflict, or that the person was not shown, keep the target's content, so they are shown in full.
    """
    git = repository.clone.git
    found = _last_decided(candidate)
    if found is None:
        return None
    earlier, person = found
    if (
        not repository.obtain(earlier.commit)
        or not git.is_ancestor(earlier.onto, onto)  # the person has reviewed it against another history
        or provenance.landed_as(git, earlier.commit, onto, earlier.onto)
    ):
        return None
    excluded = [
        each for each in candidate.excluded_commits(repository, onto) if git.is_ancestor(each, earlier.commit)
    ]
    history = History(repository, lambda _: None, may_sign=False)
    shown = {path for f in earlier.diff.files if not f.is_omitted for path in (f.path, f.old_path)}
    try:
        worktree.reset(history.with_ancestors(onto, excluded))
        conflicts = worktree.merge(earlier.commit)
        changed = worktree.git.fields("diff-index", "--cached", "--name-only", "-z", onto)
        if unseen := sorted({*conflicts, *(path for path in changed if path not in shown)}):
            paths = joined(f":(literal){path}" for path in unseen)
            worktree.git.run(
                "reset", "-q", "--pathspec-from-file=-", "--pathspec-file-nul", onto, stdin=paths
            )
        names = ", ".join(map(repr, unseen[:FILES_NAMED_MAX])) + (
            " and others" * (len(unseen) > FILES_NAMED_MAX)
        )
        revision = Revision(earlier.commit, fitted(person, 100), shown_whole=fitted(names, 500))
        return Baseline(worktree.git.text("write-tree"), revision)
    except GitError:
        return None
    finally:
        worktree.reset(onto)
        with suppress(GitError):
            worktree.git.run("clean", "-fdxq")


def _with_context(
    review: Review, candidate: Candidate, whole: diffs.Diff, changes: diffs.Diff | None
) -> Review:
    """Return `review` with the task's description, the earlier comments and both diffs, cut to fit."""
    brief = split_brief(candidate.task.brief)[0]
    description = _cut(whole_request(brief) if brief else "", DESCRIPTION_BYTES_MAX)
    comments = _earlier_comments(candidate)
    room = CONTENT_CHARS_MAX - len(msgspec.json.encode([description, comments]))
    packed = diffs.pack(whole, room)
    revision = review.revision
    if revision and changes:
        revision = replace(revision, packed_diff=diffs.pack(changes, max(room - len(packed), room // 4)))
        packed = diffs.pack(whole, room - len(revision.packed_diff))
    return replace(
        review, packed_diff=packed, description=description, earlier_comments=comments, revision=revision
    )


def _last_decided(candidate: Candidate) -> tuple[Review, str] | None:
    """Return the newest review of an earlier round that a person has answered, and that person's name."""
    store = candidate.context.store
    lineage = tasks.lineage_of(store, candidate.task) if candidate.causes else []
    rounds = [task for task in lineage if call_in(task.brief) == call_in(candidate.task.brief)]
    chain = tasks.chain_of(store, rounds[0].task_id) if rounds else None
    for landing in reversed(chain.landings if chain else []):
        review = review_in(store.handover(landing.task_id).checkpoint)
        is_earlier = landing.brief["task"] != candidate.task.task_id
        if is_earlier and review and (answer := answer_to(store, landing.task_id, review)):
            return review, answer[1]
    return None


def _earlier_comments(candidate: Candidate) -> tuple[str, ...]:
    """Return why each earlier round was sent back, oldest first. The newest are kept if space runs out."""
    briefs = (
        split_brief(task.brief)[1] for task in tasks.lineage_of(candidate.context.store, candidate.task)
    )
    kept = list[str]()
    room = COMMENTS_BYTES_MAX
    for returned in reversed({each.times: each for each in briefs if each and each.why}.values()):
        if room < REASON_BYTES_MAX:
            return ("[Earlier comments are omitted.]", *kept)
        is_comment = returned.cause in (Cause.PERSON, Cause.REVIEWER, Cause.REDO)
        kept.insert(0, _cut(returned.why, room if is_comment else REASON_BYTES_MAX))
        room -= len(msgspec.json.encode(kept[0]))
    return tuple(kept)


def _cut(text: str, size: int) -> str:
    start = fitted(text, size)
    return text if start == text else f"{start}… [truncated]"
