"""Ask a person to approve a merge that is risky, or that may not deliver its task.

Each `hold_…` function examines a `Candidate`, an agent's finished branch. It returns None if the branch may
*land* (be merged), and otherwise the outcome that stops it. `NeedsApproval` ends this attempt
with a question. After the answer, the task runs the same function again, which finds the answer by the
question's *subject*: the facts that were asked about. If those have changed, the person is asked again.

Work that goes back to an agent gets another *round*. If the agent then only replies and changes nothing,
`candidate.reply` is set, and has the approvals of the earlier rounds.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Final

from tessera.changes.change import Cause, Work
from tessera.changes.stored import Accepted, Refused
from tessera.core.purposes import Subject
from tessera.landing.dependencies import earlier_work, own_change
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.outcomes import NeedsApproval, Outcome
from tessera.landing.lifecycle.work import work_in
from tessera.landing.merging.candidate import Candidate, acceptance_of, risks_in
from tessera.landing.merging.pipeline import QUESTION_CHARS_MAX
from tessera.plans.identity import source_in
from tessera.repository import config
from tessera.repository.git import trees
from tessera.repository.git.changelogs import is_changelog
from tessera.repository.git.repository import Repository
from tessera.repository.git.source_code import Edit, classify
from tessera.repository.permissions.paths import folded
from tessera.repository.permissions.rules import ALLOW, REFUSE
from tessera.repository.sandbox import policy
from tessera.repository.workspace import included_files

_SANDBOX_SETTINGS: Final = (config.FILE, included_files.FILE)  # Tessera reads them from the checkout
_ONLY_COMMENTS: Final = "only comments, blank space or the plan"
_REASONS: Final = {
    "commits": "It started from commits that would land with it:\n{commits}",
    "cancelled": "It includes work whose landing was cancelled: {cancelled}",
    "settings": "It changes files that decide what the sandbox allows: {settings}",
}


def hold_for_approval(repository: Repository, candidate: Candidate, base: str) -> Outcome | None:
    """Require a person's approval if a merge adds unexpected commits or alters sandbox settings.

    A merge adds unexpected commits in these cases:

    - The agent started from another branch.
    - The agent built on another task's work, and that work's merge was cancelled.

    Call this before every merge attempt, because these things can change while a branch waits. Return None if
    the merge may proceed, `NeedsApproval` to ask the person, or `Refused` if they said no. Raise
    `Blocked` if the target lacks work that the task needs.
    """
    git = repository.clone.git
    target = repository.target
    work = candidate.work
    if _was_refused(candidate):
        return Refused(work.branch, "a person has refused it")
    earlier_work.require_needed_work(candidate.context, repository)
    already_merged = [base, *candidate.excluded_commits(repository, base)]
    foreign_bases = [
        start
        for start in work.bases
        if not git.is_ancestor(start, base) and git.is_ancestor(start, work.commit)
    ]
    log_arguments = ("log", "--format=%h %s", "--max-count=5", *foreign_bases, "--not", *already_merged, "--")
    settings = (
        _changed_settings(repository, already_merged, work.commit) if repository.clone.is_sandboxed else ()
    )
    cancelled = own_change.cancelled_branches(candidate.context.store, git, candidate.task, work, base)
    subject = {
        "branch": work.branch,
        "target": target,
        "commits": git.text(*log_arguments) if foreign_bases else "",
        "cancelled": ", ".join(cancelled),
        "settings": ", ".join(settings),
    }
    reasons = "\n".join(text.format_map(subject) for name, text in _REASONS.items() if subject[name])
    return ask(candidate, f"May {work.branch} land in {target}? {reasons}", subject) if reasons else None


def hold_git_programs(repository: Repository, candidate: Candidate, tip: str, merged: str) -> Outcome | None:
    """Require a person's approval if a merge changes a script or config file that git uses.

    This applies only when the sandbox is on. An agent could otherwise escape by editing a filter script, for
    example: after the merge, git would run that script outside the sandbox.

    Return None if the merge may proceed, `NeedsApproval` to ask the person, or `Refused` if they said no.
    """
    clone = repository.clone
    work = candidate.work
    if not clone.is_sandboxed or not (names := clone.used_by_git(clone.git.changed_files(tip, merged))):
        return None
    programs = ", ".join(map(ascii, names))
    return ask(
        candidate,
        f"May {work.branch} at {work.commit} land in {repository.target}? It changes files that your git"
        f" executes or takes settings from, outside the sandbox: {programs}",
        {"branch": work.branch, "commit": work.commit, "target": repository.target, "programs": programs},
    )


def hold_for_acceptance(repository: Repository, candidate: Candidate) -> NeedsApproval | Refused | None:
    """Return None if a branch may continue to land, because it delivers something or was accepted.

    Call this after the review stage, because a reviewed change to comments needs no acceptance.

    Why: docs/decisions/coding-agents.md#a-task-that-delivers-nothing-needs-acceptance
    """
    if candidate.reply:  # the agent has changed nothing since the round that passed this test
        return None
    if not repository.landing.gates or not (shortfall := _shortfall(repository, candidate, candidate.work)):
        return None
    if shortfall == _ONLY_COMMENTS and candidate.saved_review():
        return None  # its reviewer judges whether that was the task
    if returned := candidate.change.returned:
        # Merging comes after this test, so work that came back with a conflict has already passed it.
        was_accepted = returned.cause == Cause.CONFLICT and _shortfall(repository, candidate, returned)
        if was_accepted or returned.cause in (Cause.TAKE_OVER, Cause.HAND_BACK):
            return None
    shortfall += (
        ". If that was the task, accept it and it lands."
        f" See `git diff {repository.branch}...{candidate.work.branch}`"
    )
    decision = acceptance_of(candidate, shortfall)
    return None if isinstance(decision, Accepted) else decision


def ask(candidate: Candidate, question: str, facts: Subject) -> Outcome | None:
    """Look up a person's answer to the request to land despite `facts`, which `question` describes.

    Return None if it was approved, `Refused` if it was refused, and `NeedsApproval` if it has no answer yet.
    """
    # A long fact is stored as its hash.
    subject = {
        name: fact if len(fact) <= QUESTION_CHARS_MAX else hashlib.sha256(ascii(fact).encode()).hexdigest()
        for name, fact in facts.items()
        if fact
    }
    if candidate.reply and risks_in(subject) in candidate.reply.allowed:
        return None
    questions = team_tasks.own_questions(candidate.context, "landing")
    answers = [
        earlier.answer for earlier in questions if earlier.subject == subject and earlier.answer is not None
    ]
    if not answers:
        return NeedsApproval(question, "landing", subject)
    return None if answers[-1] == ALLOW else Refused(candidate.work.branch, "a person has refused it")


def _was_refused(candidate: Candidate) -> bool:
    """Return True if a person has refused this landing, even if the reason for asking has since gone."""
    questions = team_tasks.own_questions(candidate.context, "landing")
    # The questions from `ask` name a branch. Those of `gating` have the same purpose, but do not.
    return any("branch" in (question.subject or {}) and question.answer == REFUSE for question in questions)


def _changed_settings(repository: Repository, merged: list[str], commit: str) -> list[str]:
    """Return the files that control sandbox access and would change if `commit` were merged.

    These are any `swarm.toml`, and `.worktreeinclude`, which selects the files to copy into worktrees. If
    either is a symlink in the user's checkout, the file that it points to counts too.

    `merged` has the target's tip, followed by the commits that count as merged into it.
    """
    git = repository.clone.git
    root = repository.root
    traces = (policy.trace(root / name) for name in _SANDBOX_SETTINGS)
    settings_paths = {folded(path) for real, links in traces for path in (real, *links)}

    def changed_since(start: str) -> set[str]:
        paths = {name: folded(root / name) for name in git.changed_files(start, commit)}
        return {name for name, path in paths.items() if path in settings_paths or path.name == config.FILE}

    changed = changed_since(merged[0])
    if not changed:
        return []
    forks = git.text("merge-base", "--all", commit, *merged, exit_codes=(0, 1)).split()
    return sorted(changed & {name for fork in forks for name in changed_since(fork)})


def _shortfall(repository: Repository, candidate: Candidate, work: Work) -> str | None:
    """Return why `work` needs a person's acceptance, or None if it does not.

    `work` is the branch after one of the candidate's rounds. The text completes "The task changed …".
    """
    edits = set()
    for edit in _edits(repository, candidate, work):
        if edit is Edit.CODE:
            return None
        edits.add(edit)
    other_rounds = {candidate.change.returned, *(work_in(each.output) for each in candidate.rounds)} - {work}
    if edits and any(Edit.CODE in _edits(repository, candidate, each) for each in other_rounds if each):
        return "no code in the end, because a later round withdrew it"
    return _ONLY_COMMENTS if edits == {Edit.COMMENTS} else None


def _edits(repository: Repository, candidate: Candidate, work: Work) -> Iterator[Edit]:
    """Classify each file that `work` changes. Yield nothing if its commit is no longer available."""
    git = repository.clone.git
    plan = source_in(candidate.task.brief)
    if work.base and repository.obtain(work.commit):
        paths = git.changed_files(work.base, work.commit)
        entries = trees.differences(git, work.base, work.commit)
        # A changelog only describes the other changes, if there are any.
        for path in [each for each in paths if not is_changelog(each)] or paths:
            blob_ids = [entry.rpartition(" ")[2] for entry in entries.get(path, ("", ""))]
            blobs = git.blobs(filter(None, blob_ids))
            versions = (blobs.get(each, b"") for each in blob_ids)
            yield Edit.COMMENTS if plan and path == plan.file else classify(path, *versions)
