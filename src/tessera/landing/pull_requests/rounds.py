"""Observe the feedback on a pull request, and pass it on to an agent or a person.

`visit.handled` has a key for each comment, answer and problem that was already acted on. The key of a problem
ends with the commit's id, so a new commit makes the problem count again.

A CI job that also fails on the target branch is not the agent's fault, so the pull request waits instead of
being sent back. Once the target branch is repaired, it is merged into the pull request, and CI runs again.

Why: docs/decisions/coding-agents.md#a-failing-target-is-not-the-agents-fault
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Final

from tessera.changes.change import Cause
from tessera.changes.stored import Awaited
from tessera.core.limits import SECOND_US
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.commit_message import RESOLVES_CONFLICTS
from tessera.landing.lifecycle.outcomes import NeedsChanges, Outcome, Postponed
from tessera.landing.pull_requests import ci, texts
from tessera.landing.pull_requests.activity import (
    ADDRESSES_COMMENTS,
    HOW_TO_REPLY,
    Activity,
    approving_reviews,
    describe_failures,
    describe_messages,
    objectors,
    pause_seconds,
)
from tessera.landing.pull_requests.reconcile import Progress
from tessera.landing.pull_requests.texts import ACCEPT, COMMAND_PREFIX, RETRY
from tessera.landing.pull_requests.visit import Visit
from tessera.repository import blockers
from tessera.repository.forges.model import Check, Forge, ForgeError, ForgeUnavailable, PullRequest

ANSWER_SCHEMA: Final = {"enum": [RETRY, ACCEPT]}
CONFLICT: Final = "it conflicts with the target"
CHECK: Final = "the check fails"
QUEUE: Final = "CI has failed in the merge queue"
FREE_REPLIES_MAX: Final = 10  # further replies count as rounds, which ends a dialogue with an auto-responder
NOTICES_MAX: Final = 3  # about comments that arrive after the last round
_PURPOSES: Final = {
    CONFLICT: RESOLVES_CONFLICTS,
    CHECK: "fix the check",
    QUEUE: "fix CI",
    ci.FAILED: "fix CI",
}
DRAIN_WAIT_MINUTES: Final = 10  # how long `tessera up --drain` waits for a repair of the target
COMMITS_READ_MAX: Final = 4  # of the target, in search of a job's latest result
# Gitea Actions, Jenkins and Travis end a job's name with the event that started it.
_EVENT_SUFFIX: Final = re.compile(
    r" \((push|pull_request\w*)\)$|/(push|branch|pr(-merge|-head)?)$| - (Branch|Pull Request)$"
)


class Round:
    """The feedback on a pull request's latest commit. Creating it applies people's answers to the state."""

    def __init__(self, visit: Visit, activity: Activity) -> None:
        self._visit = visit
        self._state = visit.state
        self._activity = activity
        self._pull_request = activity.pull_request
        self._suffix = f":{activity.pull_request.head[:12]}"  # of the keys that apply to one commit
        self._jobs = _target_jobs(visit, activity)
        self._feedback = visit.feedback_in(activity)
        self._messages = visit.read_issue()
        approvals = approving_reviews(visit.forge, activity.reviews, activity.pull_request.head)
        self.approvals = {f"r{review.id}" for review in approvals}
        questions = team_tasks.own_questions(visit.context, "pull_request")
        unhandled = [
            question
            for question in questions
            if not question.withdrawn_at and question.question_id not in visit.handled
        ]
        self._question = unhandled[-1] if unhandled else None
        self._apply_answers()
        if dismissed := self._feedback.dismissed:
            authors = ", ".join(sorted({each.author for each in dismissed.values()}))
            self._leave_unread([*dismissed], f"the review by {authors}, because it was dismissed")

    def progress(self, problems: Sequence[ci.Problem]) -> Progress:
        """Return what is known about the pull request, including `problems` that were found locally."""
        visit = self._visit
        state = self._state
        activity = self._activity
        services = visit.services
        entry = activity.queue_entry
        has_failed = self._jobs.failure() or self._jobs.inherited()
        state.failed_at = (state.failed_at or visit.now_us) if has_failed else 0
        is_own_entry = state.offered_head == self._pull_request.head
        if entry and is_own_entry and not entry.is_queued and entry.id != state.earlier_entry:
            reason = f" ({entry.reason})" if entry.reason else ""
            text = QUEUE if entry.failed else f"it was removed from the merge queue{reason}"
            kind = QUEUE if entry.failed else ""
            problems = [*problems, ci.Problem(text, kind, is_waivable=True, occasion=f" {entry.id}")]
        keys = {key.removesuffix(self._suffix) for key in visit.handled if key.endswith(self._suffix)}
        return Progress(
            settings=services.rules,
            strategy=services.repository.landing.strategy,
            rules=activity.rules,
            jobs=self._jobs,
            problems=tuple(problems),
            sent=frozenset(keys),
            accepted=frozenset(key.partition(" ")[2] for key in keys if key.startswith(f"{ACCEPT} ")),
            has_requests=bool(self._comment_count),
            has_rounds=self._rounds < services.rules.rounds,
            wants_retry=bool(self._retries),
            has_only_replied=self._has_only_replied,
            is_unapproved=state.record.is_unapproved,
            wants_changes=bool(objectors(visit.forge, activity.reviews)),
            approvals=len(self.approvals),
            is_queued=entry is not None and entry.is_queued,
            head_age_us=visit.now_us - state.head_at,
            failure_age_us=visit.now_us - (state.failed_at or visit.now_us),
            settle_us=int(services.settings.poll_seconds * SECOND_US),
        )

    def send_back(self, problems: Sequence[ci.Problem]) -> Outcome:
        """Return the outcome that gives the comments and `problems` to an agent."""
        visit = self._visit
        requests = self._feedback.requests
        entry = self._activity.queue_entry
        kinds = [each.kind for each in problems if each.kind]
        failed = [*self._jobs.having("failed"), *(entry.failed if entry and QUEUE in kinds else ())]
        logs = describe_failures(visit.forge, failed) if problems or self._jobs.inherited() else ""
        if not self._retries:
            logs = f"{self._jobs.target.advice}\n\n{logs}".strip()
        details = [*filter(None, [*(each.details for each in problems), logs]), *requests.values()]
        if self._messages:
            details.append(describe_messages(self._messages))
        if self._comment_count:
            details.append(HOW_TO_REPLY)
        if not details:
            returned = visit.candidate.change.returned
            details = [
                "A person wants you to try again.",
                returned.why.partition("\n\n")[2] if returned else "",
            ]
        for reply in self._feedback.withheld:
            text = (
                f"{reply.author}'s reply on `{reply.path}` reaches the agent without the comment above it,"
                " whose author is not trusted. Describe the change in your own words, or add that account"
                " to `trusted` under `[forge]`."
            )
            texts.comment_once(visit.forge, self._pull_request.number, "withheld", str(reply.id), text)
        self._state.update(
            has_requests=bool(self._objections) or self._has_only_replied,
            follows_approval=bool(self._feedback.approving),
            purpose=_PURPOSES[kinds[0]] if kinds and not self._comment_count else ADDRESSES_COMMENTS,
        )
        record = visit.record_for_agent(*(kind + self._suffix for kind in kinds), *requests, *self._retries)
        need = "changes" if problems else "a response"
        headline = f"The pull request {self._pull_request.url} needs {need}: {self._reasons(problems)}."
        why = "\n\n".join([headline, *details])
        has_failed = bool({*kinds} - {CONFLICT})
        return NeedsChanges(
            why,
            Cause.PULL_REQUEST,
            commit=self._pull_request.head,
            pull_request=record,
            has_failed=has_failed,
        )

    def ask(self, problems: Sequence[ci.Problem]) -> Outcome:
        """Ask a person what to do, both on the pull request and in Tessera, and wait for the answer."""
        visit = self._visit
        state = self._state
        pull_request = self._pull_request
        if state.asked_about != (keys := sorted(each.key + self._suffix for each in problems)):
            self.withdraw_question()  # an answer must accept only what the person has read
        situation = f"needs a person: {self._reasons(problems)}{self._obstacle(problems)}."
        merges = visit.services.rules.merge and all(each.is_waivable for each in problems)
        accepts = "have it merged nevertheless" if merges else "leave it as it is"
        notice = (
            f"This pull request {situation}\n\nFix, merge or close it. Or reply `{COMMAND_PREFIX} {RETRY}`"
            f" to give it to the agent, or `{COMMAND_PREFIX} {ACCEPT}` to {accepts}."
        )
        count = min(self._comment_count, NOTICES_MAX)
        oldest = "".join(self._unread[:1])  # distinguishes new comments from waived ones
        subject = f"{visit.round_key} {keys} {count}{oldest}"
        texts.comment_once(visit.forge, pull_request.number, "handover", subject, notice)
        if self._question is None:
            state.asked_about = keys
            state.handle(*self.approvals)  # only a later approval counts as a reaction
            visit.save()
            question = (
                f"The pull request {pull_request.url} {situation} Fix, merge or close it there. Or answer"
                f' "{RETRY}" to give it to the agent, or "{ACCEPT}" to {accepts}.'
            )
            self._question = visit.context.ask(question, answer_schema=ANSWER_SCHEMA, purpose="pull_request")
            visit.services.say(f"{blockers.NEEDS_ANSWER}: {visit.candidate.title}: {question}")
        state.question_id = self._question.question_id
        return visit.wait(Awaited.ANSWER, detail=self._reasons(problems))

    def withdraw_question(self) -> None:
        """Close the open question that asks a person what to do with this pull request, if any."""
        self._state.handle(*self._retries)
        asked = self._question
        if asked is not None:
            self._state.handle(asked.question_id)
            self._visit.save()  # first, so that a late answer is ignored
            blockers.withdraw(self._visit.context.store, asked)
        self._question = self._state.question_id = None

    def _apply_answers(self) -> None:
        """Record what people have accepted: in Tessera, in a comment, or by a new approval."""
        state = self._state
        question = self._question
        answers = dict(self._feedback.commands)
        if question is not None and question.answered_at:
            answers[question.question_id] = str(question.answer)
        self._retries = [key for key, answer in answers.items() if answer == RETRY]
        accepting_keys = answers.keys() - self._retries
        if (accepting_keys or self.approvals - self._visit.handled) and (question or self._has_only_replied):
            state.is_unchanged = False
            state.handle(*self.approvals)
            waived = self._unread if accepting_keys else self._objections
            if waived and question is not None and self._rounds >= self._visit.services.rules.rounds:
                self._leave_unread(waived, "the new comments, because a person has accepted this work")
        if accepting_keys or self.approvals:
            state.update(is_unapproved=False)
        state.handle(*accepting_keys)
        inherited = self._jobs.inherited()
        if (
            accepting_keys and question is None and inherited and inherited.text in state.detail
        ):  # it was reported
            state.handle(f"{ACCEPT} {inherited.key}{self._suffix}")
        if accepting_keys and question is not None:
            state.handle(*(f"{ACCEPT} {key}" for key in state.asked_about))
            self.withdraw_question()

    def _leave_unread(self, keys: list[str], what: str) -> None:
        """Mark comments as handled, and say on the pull request that they reach no agent."""
        text = f"No agent will act on {what}."
        texts.comment_once(self._visit.forge, self._pull_request.number, texts.UNREAD, " ".join(keys), text)
        self._state.handle(*keys)
        self._messages = [note for note in self._messages if note.note_id not in keys]
        for key in keys:
            self._feedback.requests.pop(key, None)

    @property
    def _unread(self) -> list[str]:
        """The keys of the unread comments on the pull request and on its issue."""
        return [*self._feedback.requests, *(note.note_id for note in self._messages)]

    @property
    def _comment_count(self) -> int:
        return len(self._unread)

    @property
    def _objections(self) -> list[str]:
        """The keys of the unread comments after which a mere reply does not allow a merge."""
        return [key for key in self._feedback.requests if key not in self._feedback.remarks]

    @property
    def _rounds(self) -> int:
        """The number of rounds that are used up."""
        replies = min(self._state.record.replies, FREE_REPLIES_MAX)
        return self._visit.candidate.causes.count(Cause.PULL_REQUEST) - replies

    @property
    def _has_only_replied(self) -> bool:
        return self._state.is_unchanged and self._state.record.has_requests

    def _reasons(self, problems: Sequence[ci.Problem]) -> str:
        count = self._comment_count
        comments = [f"it has {count} new comment{'' if count == 1 else 's'}"] if count else []
        return ", and ".join([*(each.text for each in problems), *comments]) or "it has comments"

    def _obstacle(self, problems: Sequence[ci.Problem]) -> str:
        """Return a clause that says why the agent does not deal with the pull request."""
        if not self._comment_count and not any(each.kind for each in problems):
            return ""
        if self._state.is_unchanged and not self._comment_count:
            return ", and the agent has changed nothing"
        return f", and the agent has had {self._rounds} round{'' if self._rounds == 1 else 's'}, the limit"


def _target_jobs(visit: Visit, activity: Activity) -> ci.Jobs:
    """Return a pull request's CI jobs, together with the target's results for those that have failed.

    If a job fails on both, explain in a comment why the pull request waits.
    """
    pull_request = activity.pull_request
    ignored = visit.services.rules.ignore_jobs
    jobs = ci.Jobs(activity.checks, activity.rules, ignored)
    if failed_jobs := jobs.own_failures():
        target = _results_on_target(visit, pull_request.head, failed_jobs)
        # Without the target's results, every failure counts as the pull request's own and goes to the agent.
        if target.is_repaired or not _has_drain_waited_too_long(visit):
            jobs.target = target
    if jobs.target.failed and not _was_wait_announced(visit, pull_request.head):
        _announce_wait(visit, pull_request, jobs.target)
    return jobs


def merge_repaired_target(visit: Visit, pull_request: PullRequest) -> Postponed:
    """Merge the repaired target branch into a pull request and push it, so that its CI runs again."""
    assert visit.state.tip is not None
    merged = visit.branches.updated(pull_request.head, visit.state.tip)
    if isinstance(merged, list):  # the conflicting files, which the next visit reports
        return Postponed()
    if visit.branches.push(merged, pull_request.branch, pull_request.head):
        visit.set_head(merged)
    return Postponed()


def _results_on_target(visit: Visit, head: str, failed_jobs: Sequence[str]) -> ci.Target:
    """Look up the target branch's results for the jobs that have failed on a pull request's `head`."""
    repository = visit.services.repository
    git = repository.clone.git
    tip = visit.state.tip
    assert tip is not None
    jobs_at = cache(partial(_read_jobs, visit.forge))
    recent_commits = git.text("rev-list", "--first-parent", f"--max-count={COMMITS_READ_MAX}", tip, "--")
    merge_base = git.text("merge-base", head, tip, exit_codes=(0, 1)) or tip

    newest_first = [*recent_commits.split(), merge_base]
    failing_on_target = [job for job in failed_jobs if _is_latest_result_failure(job, newest_first, jobs_at)]
    other_jobs = [job for job in failed_jobs if job not in failing_on_target]

    is_repaired = False
    if merge_base != tip:  # otherwise the pull request already has everything that could repair it
        has_wait_ended = not failing_on_target and _was_wait_announced(visit, head)
        is_repaired = has_wait_ended or any(
            _is_latest_result_failure(job, [merge_base], jobs_at) for job in other_jobs
        )

    idle_us = visit.now_us - visit.state.changed_at
    return ci.Target(
        repository.target,
        failed=tuple(failing_on_target),
        pending=tuple(job for job in other_jobs if "pending" in _states_of(job, jobs_at(tip))),
        is_repaired=is_repaired,
        poll_seconds=pause_seconds(idle_us, visit.services.settings.poll_seconds),
    )


def _is_latest_result_failure(
    job: str, commits: Sequence[str], jobs_at: Callable[[str], list[Check]]
) -> bool:
    """Return True if `job` has failed on the first of `commits` that has a result for it."""
    for commit in commits:
        all_jobs = jobs_at(commit)
        states = _states_of(job, all_jobs)
        if "passed" in states:  # jobs of different workflows can share a name, and one pass is enough
            return False
        if "failed" in states:
            return True
        has_ci_finished = bool(all_jobs) and all(each.state != "pending" for each in all_jobs)
        if has_ci_finished and not states:  # the target does not run this job
            return False
    return False


def _states_of(job: str, all_jobs: Sequence[Check]) -> set[str]:
    """Return the states of the jobs that are named `job`, whichever event has started them."""
    name = _EVENT_SUFFIX.sub("", job)
    return {each.state for each in all_jobs if _EVENT_SUFFIX.sub("", each.name) == name}


def _read_jobs(forge: Forge, commit: str) -> list[Check]:
    """Return the CI jobs of a commit, or none if the token may not read them."""
    try:
        return forge.checks(commit)
    except ForgeUnavailable:
        raise
    except ForgeError:
        return []


def _has_drain_waited_too_long(visit: Visit) -> bool:
    """Return True if the team runs with `--drain`, which must exit, and so cannot wait any longer."""
    waited_us = visit.now_us - (visit.state.failed_at or visit.now_us)
    return visit.services.drains and waited_us > DRAIN_WAIT_MINUTES * 60 * SECOND_US


def _announce_wait(visit: Visit, pull_request: PullRequest, target: ci.Target) -> None:
    """Comment that a pull request waits for a repair of the target, and record that for its commit."""
    jobs = ci.named(target.failed)
    text = (
        f"No agent is asked to fix {jobs}, which also failed on `{target.name}`. This pull request continues"
        f" by itself once `{target.name}` is repaired.\n\nIf it is meant to be that repair, describe the"
        f" change in a comment, or reply `{COMMAND_PREFIX} {RETRY}` to give it to the agent."
    )
    if visit.services.drains:
        text += f" With `--drain`, the agent gets it anyway after {DRAIN_WAIT_MINUTES} minutes."
    texts.comment_once(visit.forge, pull_request.number, "target", jobs, text)
    visit.state.handle(_announcement_key(pull_request.head))


def _was_wait_announced(visit: Visit, head: str) -> bool:
    return _announcement_key(head) in visit.handled


def _announcement_key(head: str) -> str:
    return f"target:{head[:12]}"
