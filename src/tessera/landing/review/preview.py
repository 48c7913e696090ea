"""Prepare what reviewers see: a trial merge of the branch, its task, and what earlier reviews have said.

`Reviewer` is the interface through which the review stage passes this to a reviewer agent.
`tessera.team.agents.reviewer` implements it.

The branch is a `Candidate`. Each time that it goes back to its agent, it gets another *round*, and
`candidate.causes` gains the reason. A person who has reviewed an earlier round also gets a diff of what has
changed since then.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

import msgspec
from msgspec.structs import replace

from tessera.changes import picks
from tessera.changes.change import Cause
from tessera.changes.git_history.whole_diffs import review_ref
from tessera.changes.names import author_name
from tessera.changes.problems import Kind
from tessera.changes.reviews import diffs, questions
from tessera.changes.reviews.verdicts import COMMIT_CHARS_SHOWN, Review, Revision, Verdict, review_in
from tessera.core.runtime import Runtime
from tessera.landing.gates import excerpts
from tessera.landing.gates.findings import Rule, places
from tessera.landing.lifecycle import commit_message, pull_request_state
from tessera.landing.lifecycle.commit_message import body_of, summary_of
from tessera.landing.lifecycle.outcomes import NeedsChanges
from tessera.landing.lifecycle.prompt_text import whole_request
from tessera.landing.lifecycle.work import fitted, own_input, work_in
from tessera.landing.merging import gating, merged_bases
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.merge_commits import History
from tessera.queue.models import Question
from tessera.repository import transcript
from tessera.repository.blockers import Blocked
from tessera.repository.git import provenance, review_refs, submodules
from tessera.repository.git.command import GitError, joined
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import REVIEW_WORKTREE
from tessera.repository.workspace.workspaces import Workspaces, temporary_worktree

SUMMARY_BYTES_MAX: Final = 2_000
AUTHORS_CHARS_MAX: Final = 3_000
INCLUDES_MAX: Final = 10
AUTHOR_BYTES_MAX: Final = 200
# The limit for a review's diffs, description and earlier comments together. With the reviewer agent's
# verdict, it keeps a review below 58 KiB.
CONTENT_CHARS_MAX: Final = 40_000
DESCRIPTION_BYTES_MAX: Final = 2_000
COMMENTS_BYTES_MAX: Final = 6_000
REASON_BYTES_MAX: Final = 200  # for a round that was sent back without a comment, as for a conflict
FILES_NAMED_MAX: Final = 5
_MERGES_BASE: Final = (
    "Tessera found that this change merges the base branch, at {}. The diff omits the base's changes: it"
    " starts from git's automatic merge, with conflict markers.\n\n"
)


@dataclass(frozen=True)
class Preview:
    """A trial merge of a branch into the target branch, made in a throwaway worktree for review."""

    worktree: Worktree
    merged: str  # the commit
    diff: diffs.Diff  # complete, unlike the one in `review`
    review: Review  # without any verdict yet


@contextmanager
def merged(
    workspaces: Workspaces, candidate: Candidate, onto: str, say: Callable[[str], object], runtime: Runtime
) -> Iterator[Preview | NeedsChanges]:
    """Context manager that makes a trial merge of `candidate` into `onto`, and yields a `Preview`.

    If the merge fails, as with conflicts, yield `NeedsChanges` instead. Raise `Blocked` if no worktree can be
    created.
    """
    repository = workspaces.repository
    with ExitStack() as cleanup:
        try:
            new = temporary_worktree(workspaces, onto, REVIEW_WORKTREE, runtime.new_id("."))
            worktree = cleanup.enter_context(new)
        except (GitError, OSError) as error:
            raise Blocked(Kind.SETUP, repository.explain_worktree_error(error)) from error
        baseline = _baseline(repository, worktree, candidate, onto)
        tip = History(repository, say, may_sign=False).add(lambda: worktree, onto, candidate)
        if isinstance(tip, NeedsChanges):
            yield tip
            return
        submodules.check_out(worktree, tip, base=onto)  # a merge may not have needed them
        yield _preview_of(repository, worktree, candidate, onto, tip, baseline)


def _preview_of(
    repository: Repository,
    worktree: Worktree,
    candidate: Candidate,
    onto: str,
    tip: str,
    baseline: Baseline | None,
) -> Preview:
    """Describe `tip`, the result of merging `candidate` into the target's commit `onto`."""
    git = repository.clone.git
    work = candidate.work
    bases = merged_bases.find(repository, candidate, onto)
    start = merged_bases.own_start(repository, candidate, onto, has_markers=True)
    output = git.run("diff-tree", *diffs.GIT_OPTIONS, start, tip)
    diff = diffs.parse(output)
    since_last_review = (
        diffs.parse(git.run("diff-tree", *diffs.GIT_OPTIONS, baseline.tree, tip)) if baseline else None
    )
    unlanded = _unlanded_commits(repository, candidate, onto)
    includes = [
        fitted(git.text("log", "-1", "--format=%h %s", commit, "--"), 100)
        for commit in unlanded[:INCLUDES_MAX]
    ]
    if len(unlanded) > INCLUDES_MAX:
        includes.append(f"and {len(unlanded) - INCLUDES_MAX:,} more")
    title, summary = _title_and_summary(repository, candidate, onto, tip)
    if bases:
        summary = _MERGES_BASE.format(" and ".join(base[:COMMIT_CHARS_SHOWN] for base in bases)) + summary
    review = Review(
        commit=work.commit,
        branch=work.branch,
        title=title,
        into=repository.target,
        onto=onto,
        digest=hashlib.sha256(output).hexdigest()[:16],
        packed_diff="",
        authors=_authors(candidate, has_others=bool(unlanded)),
        summary=fitted(summary, SUMMARY_BYTES_MAX),
        includes=tuple(includes),
        is_repeat=any(cause != Cause.REVIEWER for cause in candidate.causes),
        revision=baseline.revision if baseline else None,
        author=_author(candidate),
        attempt=picks.position_of(candidate.change),
        merged_bases=tuple(bases),
    )
    review = _with_context(review, candidate, diff, since_last_review)
    if review.diff.truncation or (review.revision and review.revision.diff.truncation):
        history = History(repository, lambda _: None, may_sign=False)
        reviewed = history.commit(baseline.tree if baseline else git.tree(onto), [], "Last reviewed")
        parents = [reviewed, start] if bases else [reviewed]
        review_refs.keep(git, review_ref(review), history.commit(git.tree(tip), parents, "Trial merge"))
    return Preview(worktree, tip, diff, review)


def _unlanded_commits(repository: Repository, candidate: Candidate, onto: str) -> list[str]:
    """Return the commits of other tasks that the branch includes, and that `onto` does not have yet."""
    git = repository.clone.git
    work = candidate.work
    omitted = {*_earlier_rounds(candidate), *candidate.excluded_commits(repository, onto)}
    others = (commit for commit in work.includes if commit not in omitted)
    return [commit for commit in others if not provenance.landed_as(git, commit, onto, *work.bases)]


def _title_and_summary(repository: Repository, candidate: Candidate, onto: str, tip: str) -> tuple[str, str]:
    """Return the review's title and summary. The summary starts by naming any edits of existing tests."""
    work = candidate.work
    summary = summary_of(candidate.answer)
    title = candidate.title
    if work.message:  # it describes all rounds, and the agent may have chosen its subject
        title = work.message.partition("\n")[0]
        summary = body_of(work.message)
    start = merged_bases.own_start(repository, candidate, onto)
    if edits := excerpts.changes_of_tests(gating.inspection_of(repository, candidate), start, tip):
        names = ", ".join(places([edit.finding(Rule.EXPECTATION) for edit in edits]))
        names = fitted(transcript.of(candidate.context).redact(names), SUMMARY_BYTES_MAX // 2)
        summary = f"Tessera found edits of existing tests or their settings: {names}.\n\n{summary}"
    return title, summary


def answer_to(asked: Sequence[Question], review: Review) -> tuple[Verdict, str] | None:
    """Return `(verdict, name)` for the person who last answered `review`, or None if no one has.

    Verdicts on a different commit or diff do not count.
    """
    subject = questions.subject_for(review)
    for question in reversed(asked):
        if (question.purpose, question.subject) == ("review", subject) and question.answer is not None:
            return questions.verdict_in(question.answer), question.answered_by or "the store's owner"
    return None


def _author(candidate: Candidate) -> str:
    """Return the agents and models that have written the change."""
    store = candidate.context.store
    last = candidate.rounds[-1]
    parts = commit_message.contributions(store, store.code_change(candidate.task.task_id), last)
    first, continued_by, _ = commit_message.roles(parts)
    names = [first.name, *continued_by]
    if last.worker and parts[-1].agent and not continued_by:
        name = author_name(last.worker, candidate.change_id, candidate.task.queue)
        names = [parts[-1]._replace(agent=name).name]
    return fitted(", ".join(filter(None, names)), AUTHOR_BYTES_MAX)


def _earlier_rounds(candidate: Candidate) -> set[str | None]:
    """Return the earlier versions of the branch under review, and of its pull request, as commit ids."""
    commits = set[str | None]()
    for earlier in candidate.rounds[:-1]:
        if work := work_in(earlier.output):
            commits.add(work.commit)
        if state := pull_request_state.read(earlier.landing):
            commits.add(state.record.head)
    if returned := candidate.change.returned:
        commits |= {returned.commit, returned.pull_request.head if returned.pull_request else None}
    return commits


def _authors(candidate: Candidate, *, has_others: bool) -> tuple[str, ...]:
    """Return the ids of the tasks whose work is in `candidate`'s branch.

    The change's own id comes first. With `has_others`, its subtasks and dependencies are added. Set it if the
    branch contains other tasks' unmerged commits.
    """
    task = candidate.task
    others = (*task.children, *task.depends_on) if has_others else ()
    authors = list(dict.fromkeys((candidate.change_id, task.task_id, *candidate.task_ids, *others)))
    while len('","'.join(authors)) > AUTHORS_CHARS_MAX:
        authors.pop()
    return tuple(authors)


class Baseline(NamedTuple):
    """The work that a person last reviewed, applied to the current target branch."""

    tree: str
    revision: Revision  # without its diff yet


def _baseline(repository: Repository, worktree: Worktree, candidate: Candidate, onto: str) -> Baseline | None:
    """Apply the commit that a person last decided on to `onto`. Return None if there is none to use.

    A diff from the result contains none of the target's changes, however the branch was rewritten. Files that
    conflict, or that the person was not shown, keep the target's content, so they are shown in full.
    """
    git = repository.clone.git
    last_decided = _last_decided(candidate, repository.target)
    if last_decided is None:
        return None
    earlier, person = last_decided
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
    shown = {
        path for file in earlier.diff.files if not file.is_omitted for path in (file.path, file.old_path)
    }
    start = merged_bases.own_start(repository, candidate, onto)
    try:
        worktree.reset(history.with_ancestors(start, excluded))
        conflicts = worktree.merge(earlier.commit)
        changed = worktree.git.fields("diff-index", "--cached", "--name-only", "-z", start)
        if unseen := sorted({*conflicts, *(path for path in changed if path not in shown)}):
            paths = joined(f":(literal){path}" for path in unseen)
            worktree.git.run(
                "reset", "-q", "--pathspec-from-file=-", "--pathspec-file-nul", start, stdin=paths
            )
        names = ", ".join(map(repr, unseen[:FILES_NAMED_MAX]))
        if len(unseen) > FILES_NAMED_MAX:
            names += " and others"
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
    brief = own_input(candidate.task.brief)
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


def _last_decided(candidate: Candidate, into: str) -> tuple[Review, str] | None:
    """Return the newest earlier review for the branch `into` that a person has answered, and their name."""
    saved = (review_in(each.landing) for each in reversed(candidate.rounds[:-1]))
    reviews = [review for review in saved if review and review.into == into]
    asked = candidate.all_questions() if reviews else []
    for review in reviews:
        if answer := answer_to(asked, review):
            return review, answer[1]
    return None


def reasons_for_rounds(candidate: Candidate) -> list[tuple[str, str]]:
    """Return the `Cause` of each further round, with the text that its agent was given, oldest first."""
    earlier = [each.why or "" for each in candidate.rounds[:-1]]
    returned = candidate.change.returned
    texts = [*earlier[:-1], returned.why] if returned else []
    newest_first = zip(reversed(candidate.causes), reversed(texts), strict=False)
    return [(cause, why) for cause, why in newest_first if why][::-1]


def _earlier_comments(candidate: Candidate) -> tuple[str, ...]:
    """Return why each earlier round was sent back, oldest first. The newest are kept if space runs out."""
    kept = list[str]()
    room = COMMENTS_BYTES_MAX
    for cause, why in reversed(reasons_for_rounds(candidate)):
        if room < REASON_BYTES_MAX:
            return ("[Earlier comments are omitted.]", *kept)
        is_comment = cause in (Cause.PERSON, Cause.REVIEWER, Cause.REDO)
        kept.insert(0, _cut(why, room if is_comment else REASON_BYTES_MAX))
        room -= len(msgspec.json.encode(kept[0]))
    return tuple(kept)


def _cut(text: str, size: int) -> str:
    start = fitted(text, size)
    return text if start == text else f"{start}… [truncated]"


class Reviewer(Protocol):
    """An agent that gives a verdict on a change."""

    name: str  # for display: its program and model

    def seconds_until_available(self, queue: str) -> float:
        """Return the seconds to wait before it can review work from `queue`, or 0 if it can now."""

    def review(
        self,
        candidate: Candidate,
        preview: Preview,
        save: Callable[[Verdict], object],
        poll: Callable[[], None],
    ) -> None:
        """Judge the trial merge `preview`, and pass the verdict to `save`.

        `poll` is called regularly, and stops the agent by raising an exception.

        Raises:
            ReviewFailed: The program failed, and may succeed next time.
            Blocked: The program or its sandbox cannot start, or it needs a login or credit.
            GaveUp: The time or the budget is spent, or no verdict could be parsed after several tries.
            Limited: The reviewer's account has reached its usage limit, or no budget is left for now.
            Stopped: The worker is shutting down.
        """


class ReviewFailed(Exception):
    """The reviewer's program failed, and may succeed next time."""


class GaveUp(Exception):
    """The reviewer agent produced no verdict, and retrying would not help. Users see the message."""


class Limited(Exception):
    """The agent's account has reached its usage limit, or the agent has used up its share of a budget."""
