"""Steps before a merge: fetch the agent's commit, and ask a person to approve risky changes."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from tessera.core.purposes import Subject
from tessera.core.safe_text import shortened, visible
from tessera.features.queue.models import Question
from tessera.swarm import config
from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.dependencies import dropped
from tessera.swarm.gates import verdicts
from tessera.swarm.gates.findings import Finding, Rule, describe, fingerprint
from tessera.swarm.git import provenance
from tessera.swarm.git.command import Git
from tessera.swarm.git.repository import Repository
from tessera.swarm.landing import judging
from tessera.swarm.landing.destinations import Destination
from tessera.swarm.landing.pipeline import QUESTION_CHARS_MAX, Candidate
from tessera.swarm.lifecycle import tasks
from tessera.swarm.lifecycle.outcomes import NeedsApproval, NeedsChanges, Outcome, Refused
from tessera.swarm.lifecycle.work import Cause, stored_output, work_in
from tessera.swarm.permissions.paths import folded
from tessera.swarm.permissions.rules import ALLOW
from tessera.swarm.processes import included_files
from tessera.swarm.runners.earlier_work import missing
from tessera.swarm.sandbox import policy
from tessera.swarm.transcript import recording

PART_CHARS_MAX: Final = (
    450  # of the findings, and of their lines, in a question; an agent gets ten times as many
)
_SANDBOX_SETTINGS: Final = (config.FILE, included_files.FILE)  # Tessera reads them from the checkout
_REASONS: Final = {
    "commits": "It started from commits that would land with it:\n{commits}",
    "cancelled": "It includes work whose landing was cancelled: {cancelled}",
    "removed": "It includes work that is no longer in {target}: {removed}",
    "settings": "It changes files that decide what the sandbox allows: {settings}",
}


@dataclass(frozen=True)
class FetchWork:
    """A pre-merge step that fetches the agent's commit from the user's repository or the remote."""

    repository: Repository
    destination: Destination

    def __call__(self, candidate: Candidate) -> Outcome | None:
        """Fetch `candidate`'s commit into Tessera's clone.

        Raise `Blocked` if the commit cannot be found, unless it has already been merged.
        """
        work, repository = candidate.work, self.repository
        if repository.obtain(work.commit):
            return None
        if provenance.landed_as(
            repository.clone.git, work.commit, self.destination.base().commit, *work.bases
        ):
            return None
        raise Blocked(Kind.REMOTE, missing(repository, work))


def hold_for_approval(repository: Repository, candidate: Candidate, base: str) -> Outcome | None:
    """Require a person's approval if a merge adds unexpected commits or alters sandbox settings.

    A merge adds unexpected commits in these cases:

    - The agent started from another branch.
    - The target branch's history was rewritten.
    - The agent built on another task's work, and that work's merge was cancelled or later dropped.

    Call this before every merge attempt, because these things can change while a branch waits. Return None if
    the merge may proceed, `NeedsApproval` to ask the person, or `Refused` if they said no.
    """
    git, target, work = repository.clone.git, repository.target, candidate.work
    log = ("log", "--format=%h %s", "--max-count=5", *work.bases, f"^{base}", "--")
    settings = _changed_settings(repository, base, work.commit) if repository.clone.is_sandboxed else ()
    subject = {
        "branch": work.branch,
        "target": target,
        "commits": git.text(*log) if {*work.bases} - {base} else "",
        "cancelled": ", ".join(_cancelled_work(git, candidate, base)),
        "removed": ", ".join(
            dropped.included_in(candidate.context.store, repository, candidate.task, work, base)
        ),
        "settings": ", ".join(settings),
    }
    reasons = "\n".join(text.format_map(subject) for name, text in _REASONS.items() if subject[name])
    return _ask(candidate, f"May {work.branch} land in {target}? {reasons}", subject) if reasons else None


def hold_git_programs(repository: Repository, candidate: Candidate, tip: str, merged: str) -> Outcome | None:
    """Require a person's approval if a merge changes a script or config file that git uses.

    This applies only when the sandbox is on. An agent could otherwise escape by editing a filter script, for
    example: after the merge, git would run that script outside the sandbox.

    Return None if the merge may proceed, `NeedsApproval` to ask the person, or `Refused` if they said no.
    """
    clone, work = repository.clone, candidate.work
    if not clone.is_sandboxed or not (names := clone.used_by_git(clone.git.changed_files(tip, merged))):
        return None
    programs = ", ".join(map(ascii, names))
    return _ask(
        candidate,
        f"May {work.branch} at {work.commit} land in {repository.target}? It changes files that your git"
        f" executes or takes settings from, outside the sandbox: {programs}",
        {"branch": work.branch, "commit": work.commit, "target": repository.target, "programs": programs},
    )


def hold_at_gates(
    repository: Repository, candidate: Candidate, tip: str, merged: str, pushed: str | None = None
) -> Outcome | None:
    """Apply the gates to the commits in `tip..merged`, and return None if they may land.

    Call `judging.judge` first. Findings go back to the agent once unless it has justified them, and then to a
    person. Findings that a pull request already has at its commit `pushed` pass, because a person has pushed
    or approved them. No agent is asked to undo what a person has finished by hand.
    """
    if not repository.landing.gates:
        return None
    own = candidate.context.lease.task_id
    if any(q.answer != ALLOW for q in _gate_answers(candidate.context.handover.questions, own)[-1:]):
        return Refused(candidate.work.branch, "a person has refused it")
    gates = judging.inspection_of(repository, candidate)
    found = gates.findings(tip, merged)
    if proven := verdicts.read(candidate.context).findings:
        found |= {each for each in gates.possible_findings(tip, merged) if fingerprint([each]) in proven}
    if Cause.PULL_REQUEST in candidate.causes:  # CI may have failed in tests that the check does not run
        found |= {edit.finding(Rule.EXPECTATION) for edit in gates.repairs(tip, merged)}
    if not found:
        return None
    fingerprints, commits = _approved(repository, candidate)
    for commit in filter(None, (pushed, *commits)):
        fork = gates.fork(commit, tip)
        found -= gates.findings(fork, commit) | gates.possible_findings(fork, commit)
    if not found or fingerprint(found) in fingerprints:
        return None
    return _hold(repository, candidate, found, visible(gates.changed_lines(found, tip, merged).expandtabs(4)))


def _hold(repository: Repository, candidate: Candidate, found: set[Finding], lines: str) -> Outcome:
    """Send findings and their changed `lines` back to the agent, or ask a person about them."""
    redactor, cause = recording.of(candidate.context).redactor, candidate.causes[-1:]
    earlier = (stored_output(candidate.context.store, task.task_id) for task, _ in judging.rounds(candidate))
    outputs = [*filter(work_in, earlier), candidate.output]
    reasons = list(filter(None, map(_justification, outputs)))
    is_deliberate = reasons or {*cause} & {Cause.TAKE_OVER, Cause.HAND_BACK}
    # Even a deliberate secret goes back, because that round also removes it from the history.
    if Cause.GATES not in cause and (not is_deliberate or any(each.rule is Rule.SECRET for each in found)):
        return NeedsChanges(
            f"The gates held back this change. {describe(found, 10 * PART_CHARS_MAX, redactor)}\n\n"
            f"{lines[: 10 * PART_CHARS_MAX]}\n\n"
            "Undo these changes in the files. Your earlier commits will be squashed. If the task needs one of"
            " them, keep it and give your justification: a person then decides.",
            Cause.GATES,
        )
    summaries = (str(output.get("answer") or "") for output in outputs)
    reason = " / ".join(dict.fromkeys(filter(None, reversed(reasons or [*summaries])))) or "(none)"
    target, work = repository.target, candidate.work
    parts = (
        f'May "{shortened(candidate.title, 60)}" land in {target} despite these findings'
        f" ({fingerprint(found)})?",
        describe(found, PART_CHARS_MAX, redactor),
        lines[:PART_CHARS_MAX] + "…" * (len(lines) > PART_CHARS_MAX),
        f"See: git diff {target}...{work.branch}",
        f"The task's {'justification' if reasons else 'summary'}: "
        + shortened(redactor.redact(reason), QUESTION_CHARS_MAX),
    )
    subject = {"target": target, "findings": fingerprint(found), "commit": work.commit}
    return NeedsApproval("\n".join(filter(None, parts)), "landing", subject)


def _justification(output: dict[str, Any]) -> str:
    """Return the `justification` of an agent's report, or the marked line of its final message."""
    marked = re.findall(r"(?m)^[ *`]*JUSTIFICATION[*`]*:[ *`]*(.*)", str(output.get("answer")))
    return str(output.get("justification") or " ".join(marked)).strip()


def _approved(repository: Repository, candidate: Candidate) -> tuple[set[str], set[str]]:
    """Return the fingerprints of the findings, and the whole commits, that a person has allowed in any round.

    A subject without a commit is from a release with other rules, whose fingerprints cannot be reproduced.
    Its approval covers the commit of its round.
    """
    store, fingerprints, commits = candidate.context.store, set(), set()
    for task, landing in judging.rounds(candidate):
        for asked in _gate_answers(store.handover(landing).questions, landing):
            if asked.answer == ALLOW and asked.subject and asked.subject.get("target") == repository.target:
                fingerprints.add(asked.subject["findings"])
                if "commit" not in asked.subject and (work := work_in(stored_output(store, task.task_id))):
                    commits.add(work.commit)
    return fingerprints, set(filter(repository.obtain, commits))


def _gate_answers(questions: Sequence[Question], landing: str) -> list[Question]:
    """Return the answered questions that the task `landing` has asked about findings."""
    own = (asked for asked in questions if (asked.task_id, asked.purpose) == (landing, "landing"))
    return [asked for asked in own if "findings" in (asked.subject or {}) and asked.answer is not None]


def _ask(candidate: Candidate, question: str, facts: Subject) -> Outcome | None:
    """Look up a person's answer to the request to land despite `facts`, which `question` describes.

    Return None if it was approved, `Refused` if it was refused, and `NeedsApproval` if it has no answer yet.
    """
    subject = {
        name: fact if len(fact) <= QUESTION_CHARS_MAX else hashlib.sha256(ascii(fact).encode()).hexdigest()
        for name, fact in facts.items()
        if fact
    }
    own = (candidate.context.lease.task_id, "landing", subject)
    answers = [
        asked.answer
        for asked in candidate.context.handover.questions
        if (asked.task_id, asked.purpose, asked.subject) == own and asked.answer is not None
    ]
    if not answers:
        return NeedsApproval(question, "landing", subject)
    return None if answers[-1] == ALLOW else Refused(candidate.work.branch, "a person has refused it")


def _changed_settings(repository: Repository, base: str, commit: str) -> list[str]:
    """Return the files that control sandbox access and would change if `commit` were merged.

    These are any `swarm.toml`, and `.worktreeinclude`, which selects the files to copy into worktrees. If
    either is a symlink in the user's checkout, the file that it points to counts too.
    """
    git, root = repository.clone.git, repository.root
    traces = (policy.trace(root / name) for name in _SANDBOX_SETTINGS)
    used = {folded(path) for real, links in traces for path in (real, *links)}

    def changed_since(start: str) -> set[str]:
        paths = {name: folded(root / name) for name in git.changed_files(start, commit)}
        return {name for name, path in paths.items() if path in used or path.name == config.FILE}

    if not (different := changed_since(base)):
        return []
    forks = git.text("merge-base", "--all", base, commit, exit_codes=(0, 1)).split()
    return sorted(different & {name for fork in forks for name in changed_since(fork)})


def _cancelled_work(git: Git, candidate: Candidate, base: str) -> list[str]:
    """Return the branches that would be merged along with `candidate` despite being cancelled."""
    store, includes = candidate.context.store, candidate.work.includes
    cancelled = tasks.cancelled_prerequisites(store, candidate.task) if includes else []
    return [
        work.branch
        for work in (work_in(stored_output(store, task.task_id)) for task in cancelled)
        if work and work.commit in includes and not provenance.landed_as(git, work.commit, base, *work.bases)
    ]
