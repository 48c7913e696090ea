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

from tessera.api.prompt_sections import indented
from tessera.changes import picks
from tessera.changes.change import Cause
from tessera.changes.git_history.whole_diffs import review_ref
from tessera.changes.names import author_name
from tessera.changes.problems import Kind
from tessera.changes.reviews import diffs, questions
from tessera.changes.reviews.verdicts import COMMIT_CHARS_SHOWN, Review, Revision, Verdict, review_in
from tessera.core.runtime import Runtime
from tessera.landing.description.description import Description, Finding, facts_of, reason_for, sections
from tessera.landing.description.reading import describe
from tessera.landing.gates import excerpts
from tessera.landing.gates.findings import Rule, places
from tessera.landing.lifecycle import commit_message
from tessera.landing.lifecycle.commit_message import body_of, summary_of
from tessera.landing.lifecycle.outcomes import NeedsChanges
from tessera.landing.lifecycle.work import cut, fitted
from tessera.landing.merging import gating, merged_bases
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.merge_commits import History
from tessera.queue.models import Question
from tessera.repository import transcript
from tessera.repository.agent_rules import project_rules
from tessera.repository.agent_rules.project_rules import NO_RULES
from tessera.repository.blockers import Blocked
from tessera.repository.git import provenance, review_refs
from tessera.repository.git.command import GitError, joined
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import REVIEW_WORKTREE
from tessera.repository.workspace.workspaces import Workspaces, temporary_worktree

SUMMARY_BYTES_MAX: Final = 2_000
AUTHORS_CHARS_MAX: Final = 3_000
INCLUDES_MAX: Final = 10
AUTHOR_BYTES_MAX: Final = 200
# The limit for a review's diffs, description and earlier comments together. With the verdicts and the
# evidence, it keeps a review below 56 KiB.
CONTENT_CHARS_MAX: Final = 33_000
DESCRIPTION_BYTES_MAX: Final = 6_000
COMMENTS_BYTES_MAX: Final = 6_000
PART_BYTES_MIN: Final = 200  # of a section or a finding
COMPARED_BYTES_MAX: Final = 500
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
    description: Description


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
    rules = project_rules.read(git, onto, git.changed_files(start, tip))
    description = describe(candidate.context, repository, worktree, rules)
    review = _with_context(review, description, diff, since_last_review)
    if review.diff.truncation or (review.revision and review.revision.diff.truncation):
        history = History(repository, lambda _: None, may_sign=False)
        reviewed = history.commit(baseline.tree if baseline else git.tree(onto), [], "Last reviewed")
        parents = [reviewed, start] if bases else [reviewed]
        review_refs.keep(git, review_ref(review), history.commit(git.tree(tip), parents, "Trial merge"))
    return Preview(worktree, tip, diff, review, description)


def _unlanded_commits(repository: Repository, candidate: Candidate, onto: str) -> list[str]:
    """Return the commits of other tasks that the branch includes, and that `onto` does not have yet."""
    git = repository.clone.git
    work = candidate.work
    omitted = {*candidate.earlier_commits(), *candidate.excluded_commits(repository, onto)}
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
    review: Review, described: Description, whole: diffs.Diff, changes: diffs.Diff | None
) -> Review:
    """Return `review` with the task's description, the earlier comments and both diffs, cut to fit."""
    description = _for_person(described)
    comments = _earlier_comments(described.findings)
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


def with_evidence(review: Review, candidate: Candidate) -> Review:
    """Return `review` with what is known so far. It claims nothing about tests that have yet to run."""
    evidence = candidate.evidence()
    is_known = evidence.tests is not None or evidence.is_shown or bool(candidate.checked)
    return replace(
        review,
        evidence=evidence.line if is_known else "",
        proof=evidence.proof,
        compared=cut(" ".join(facts_of(evidence.compared)), COMPARED_BYTES_MAX),
    )


def _for_person(described: Description) -> str:
    """Return a description without what a review shows elsewhere, and what the person has configured."""
    task = replace(
        described, team_prompt="", title="", starting_point="", summaries=(), findings=(), rules=NO_RULES
    )
    return cut("\n\n".join(_sharing(sections(task), DESCRIPTION_BYTES_MAX)), 2 * DESCRIPTION_BYTES_MAX)


def _sharing(parts: Sequence[str], size: int) -> list[str]:
    """Shorten the longest parts until all fit in `size` bytes, so that none displaces another."""
    shortened = list(parts)
    shortest_first = sorted(range(len(parts)), key=lambda index: len(parts[index]))
    for done, index in enumerate(shortest_first):
        shortened[index] = cut(parts[index], max(PART_BYTES_MIN, size // (len(parts) - done)))
        size -= len(msgspec.json.encode(shortened[index]))
    return shortened


def _earlier_comments(findings: Sequence[Finding]) -> tuple[str, ...]:
    """Return each finding with its reply, oldest first. The newest are kept if space runs out."""
    kept = list[str]()
    room = COMMENTS_BYTES_MAX
    for finding in reversed(findings):
        if room < 3 * PART_BYTES_MIN:
            return ("[Earlier comments are omitted.]", *kept)
        text, reply = _sharing([finding.text, finding.reply], room - PART_BYTES_MIN)
        paragraphs = [
            text or reason_for(finding),
            reply and f"The author replied: {indented(reply)}",
            cut(" ".join(facts_of(finding.compared)), COMPARED_BYTES_MAX),
        ]
        kept.insert(0, "\n\n".join(filter(None, paragraphs)))
        room -= len(msgspec.json.encode(kept[0]))
    return tuple(kept)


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
