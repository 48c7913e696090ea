"""Push an agent's work to its pull request's branch, and keep the description up to date.

After feedback, `visit.earlier` has the pull request's details from before the agent's latest round.
`candidate.reply` is set if the agent has only replied, and changed nothing.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final

import msgspec

from tessera.changes.stored import Accepted, Landed, Refused
from tessera.changes.usage import used_by
from tessera.core.errors import TesseraError
from tessera.core.text.money import amount_text, total_text
from tessera.landing.lifecycle import commit_message, team_tasks
from tessera.landing.lifecycle.commit_message import compose, summary_of, trailers_of
from tessera.landing.lifecycle.origin import issue_of, origin_in
from tessera.landing.lifecycle.outcomes import NeedsChanges, Outcome, Postponed, Redundant
from tessera.landing.merging.approvals import hold_for_approval, hold_git_programs
from tessera.landing.merging.candidate import acceptance_of
from tessera.landing.merging.gating import hold_at_gates
from tessera.landing.merging.merge_commits import message_of
from tessera.landing.pull_requests import activity, texts
from tessera.landing.pull_requests.activity import Activity
from tessera.landing.pull_requests.texts import ACCEPT, COMMAND_PREFIX
from tessera.landing.pull_requests.visit import Visit
from tessera.repository.forges.model import PullRequest
from tessera.repository.git import provenance

_HOW_TO_MERGE: Final = f"To have this merged, approve it or reply `{COMMAND_PREFIX} {ACCEPT}`."
_SUBJECT_PREFIX: Final = re.compile(r"(?:(?:[a-z]+(?:\([^)\n]*\))?!?:|\[[^]\n]+\]|[A-Z]+-\d+:?) )+")


def push(visit: Visit) -> Outcome | None:
    """Run the local check on the agent's work, and push the work to the pull request's branch.

    Return None on success. Otherwise return an outcome that says what happens next, such as `NeedsChanges` if
    the check failed.
    """
    outcome = _push(visit)
    record = visit.state.record
    if outcome is None:
        visit.state.is_pushed = True
        visit.save()
    elif isinstance(outcome, NeedsChanges) and record.head is not None:
        return msgspec.structs.replace(outcome, pull_request=visit.record_for_agent())
    elif isinstance(outcome, Refused):
        return close(visit, outcome)
    return outcome


def close(
    visit: Visit,
    refused: Refused,
    text: str = "A person has refused the agent's latest changes, which ends the task.",
) -> Refused:
    """Close the task's pull request, if any, with the comment `text`. Return `refused` unchanged."""
    number = visit.state.record.number
    if number is not None:
        texts.comment_once(visit.forge, number, "refused", visit.round_key, text)
        visit.forge.close_pull_request(number)
    return refused


def withdraw(visit: Visit) -> Outcome:
    """Ask a person about a round that has undone all of the task's changes, then close the pull request."""
    decision = acceptance_of(visit.candidate)
    if isinstance(decision, Accepted) and (number := visit.state.record.number) is not None:
        text = "The task was accepted without changes, so this pull request is no longer needed."
        texts.comment_once(visit.forge, number, "accepted", visit.round_key, text)
        visit.forge.close_pull_request(number)
    return close(visit, decision) if isinstance(decision, Refused) else decision


def _push(visit: Visit) -> Outcome | None:
    candidate = visit.candidate
    branches = visit.branches
    repository = visit.services.repository
    work = candidate.work
    record = visit.state.record
    git = repository.clone.git
    tip = branches.tip()
    head = branches.fetch(record.branch)
    if head is not None:
        visit.set_head(head)
        if candidate.reply and visit.earlier:
            visit.state.is_unchanged = True
            return None
        is_old = visit.earlier is not None and git.is_ancestor(work.commit, head)
        if not is_old and provenance.landed_as(git, work.commit, head, *work.bases):
            return None  # an earlier visit has pushed it
    elif record.number is not None:  # deleting the branch closes the pull request
        return Postponed(visit.services.settings.poll_seconds)
    elif landed := provenance.landed_as(git, work.commit, tip, *work.bases):
        return _landed_without_pull_request(visit, landed)
    if held := hold_for_approval(repository, candidate, tip):
        return held
    if head is None:
        commit = branches.first_commit(candidate, tip)
    else:
        known = visit.earlier.head if visit.earlier else None
        commit = branches.next_commit(candidate, tip, head, known, _message_of_fix(visit))
    if not isinstance(commit, str):
        return commit
    if commit == head:
        visit.state.is_unchanged = True
        return None
    if commit == tip:
        return (
            _landed_without_pull_request(visit, tip)
            if visit.earlier or candidate.task.children
            else Redundant()
        )
    if held := hold_at_gates(repository, candidate, tip, commit, head):
        return held
    if held := hold_git_programs(repository, candidate, tip, commit):
        return held
    if why := visit.check(commit, tip):
        return NeedsChanges(why, has_failed=True)
    if branches.judge(candidate, tip, commit):
        return _push(visit)  # with the new message
    if held := branches.hold_for_tests(candidate, tip, commit, head):
        return held
    visit.save()
    if not team_tasks.is_held(visit.context) or not branches.push(commit, record.branch, head):
        return Postponed()
    visit.state.is_unchanged = False
    visit.set_head(commit)
    return None


def _message_of_fix(visit: Visit) -> str:
    """Return the message of the commit that a later round adds. It describes only that round."""
    message = message_of(visit.candidate)
    purpose = visit.state.record.purpose
    if not purpose:
        return message
    # Commit conventions, which CI may enforce, often apply to the start of the subject.
    prefix = _SUBJECT_PREFIX.match(message)
    subject = prefix[0] + purpose if prefix else purpose[0].upper() + purpose[1:]
    store = visit.context.store
    author = store.code_change(visit.candidate.task.task_id)  # in a workflow, its call
    this_round = commit_message.contributions(store, author, author.rounds[-1])[-1]
    names = {"Agent": this_round.agent, "Model": this_round.model, "Continued-By": None, "Repaired-By": None}
    trailers = [*(each for each in trailers_of(message) if each[0] not in names), *names.items()]
    return compose(subject, [visit.candidate.answer], trailers)


def report_round(visit: Visit, seen: Activity) -> None:
    """Post the agent's response to the feedback of the last round, and ask for another review."""
    state = visit.state
    number = seen.pull_request.number
    record = visit.earlier
    is_unapproved = state.record.is_unapproved or (state.record.follows_approval and not state.is_unchanged)
    state.update(follows_approval=False, is_unapproved=is_unapproved)
    if record is None or not (record.purpose or record.has_requests):
        return
    reply = texts.inert(summary_of(visit.candidate.answer))
    if not state.is_unchanged:
        reply = f"Pushed {state.record.head} to {record.purpose or activity.ADDRESSES_COMMENTS}.\n\n{reply}"
    if visit.services.rules.merge and state.is_unchanged and record.has_requests:
        reply += f"\n\n_Nothing has changed. {_HOW_TO_MERGE}_"
    elif visit.services.rules.merge and is_unapproved:
        reply += f"\n\n_This has changed since its approval. {_HOW_TO_MERGE}_"
    texts.comment_once(
        visit.forge, number, "reply", visit.round_key, reply.strip() or "The agent has changed nothing."
    )
    if state.is_unchanged:
        approved = activity.approving_reviews(visit.forge, seen.reviews, seen.pull_request.head)
        state.handle(*(f"r{review.id}" for review in approved))  # only a later approval is a reaction
    if record.has_requests and (objectors := activity.objectors(visit.forge, seen.reviews)):
        visit.forge.request_reviews(number, objectors)
    had_comments = record.has_requests or record.purpose == activity.ADDRESSES_COMMENTS
    has_only_replied = state.is_unchanged and had_comments
    state.update(purpose="", replies=record.replies + (1 if has_only_replied else 0))


def _landed_without_pull_request(visit: Visit, commit: str) -> Landed:
    repository = visit.services.repository
    assert repository.remote is not None
    repository.remote.delete_work(visit.sources)
    return Landed(commit, repository.target, visit.candidate.work.branch, repository.remote.label)


def describe(visit: Visit, pull_request: PullRequest | None) -> PullRequest:
    """Open the pull request, or update Tessera's section of its description."""
    forge = visit.forge
    message = message_of(visit.candidate)
    if pull_request is None:
        title = texts.inert(message.partition("\n")[0])
        target = visit.services.repository.target
        pull_request = forge.create_pull_request(visit.state.record.branch, target, title, _section(visit))
        visit.state.update(number=pull_request.number, url=pull_request.url)
    elif not visit.state.is_shown or visit.candidate.approvers():  # an approval can follow the push
        body = texts.updated(pull_request.body, _section(visit))
        if body != pull_request.body:
            forge.edit_pull_request(pull_request.number, pull_request.title, body)
    return pull_request


def _section(visit: Visit) -> str:
    """Return Tessera's section of the description: the issue, the summary, the cost and the approvers."""
    candidate = visit.candidate
    store = visit.context.store
    message = message_of(candidate).rstrip()
    trailers = trailers_of(message)
    summary = (message.rpartition("\n\n")[0] if trailers else message).partition("\n")[2].strip()
    costs = []
    for task_id in candidate.task_ids:
        with suppress(TesseraError):
            costs.append(used_by(store, task_id))
    facts = [f"{key}: {value}" for key, value in trailers]
    if usd := sum(each.usd for each in costs):
        facts.append(total_text(f"Cost: ${amount_text(usd)}", sum(each.unpriced for each in costs)))
    if approvers := candidate.approvers():
        facts.append(f"Approved in Tessera by {' and '.join(approvers)}")
    origin = origin_in(candidate.task.brief)
    if origin is None:
        parent = issue_of(store, candidate.task, visit.forge.repository)
        return texts.description(summary, f"#{parent[0]}" if parent else None, facts, texts.PART_OF)
    is_local = origin.repository.lower() == visit.forge.repository.lower()
    return texts.description(summary, f"{'' if is_local else origin.repository}#{origin.number}", facts)
