"""Read a pull request's CI results, comments and reviews, and select those that an agent must act on.

Each comment has a name: `c` and its id for a comment in the conversation, `r` for the text of a review, and
`l` for a comment on a line. A *key* is that name, usually followed by a hash of the text. The keys of the
comments that Tessera has acted on are saved as `handled`. A *round* is one pass of an agent over the
feedback.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from tessera.core.limits import SECOND_US
from tessera.landing.lifecycle.prompt_text import MAY_NEED_NO_CHANGE, quoted
from tessera.landing.lifecycle.pull_request_state import State
from tessera.landing.pull_requests import texts
from tessera.queue.models import Note
from tessera.repository.forges.model import (
    Check,
    Comment,
    Forge,
    PullRequest,
    QueueEntry,
    Review,
    Rules,
    Verdict,
)
from tessera.repository.forges.quotations import without_untrusted

# A pull request is read less often the longer nothing has happened on it.
BACKOFF_SHARE: Final = 0.1
BACKOFF_SECONDS_MAX: Final = 900.0
COMMENT_CHARS_MAX: Final = 65_536  # GitHub's own limit
REQUESTS_CHARS_MAX: Final = 60_000  # in one round; the remaining comments wait for the next
HUNK_LINES_MAX: Final = 8
LOG_CHARS_MAX: Final = 6_000
LOGS_MAX: Final = 8
ADDRESSES_COMMENTS: Final = "address review comments"  # of a round, as in a commit's subject
HOW_TO_REPLY: Final = (
    f"{MAY_NEED_NO_CHANGE} That message is posted where the comment was written. If you change nothing, your"
    " work may be merged as it is. So if a comment asks to wait, or for a change that you do not make, ask a"
    " person instead of finishing."
)


class Activity(msgspec.Struct, frozen=True):
    """An open pull request with its CI results, conversation, reviews and rules."""

    pull_request: PullRequest
    checks: list[Check]
    comments: list[Comment]
    reviews: list[Review]
    rules: Rules
    queue_entry: QueueEntry | None

    @property
    def fingerprint(self) -> str:
        """A hash that changes with everything on the forge that Tessera responds to."""
        pull_request = self.pull_request
        facts = (
            (pull_request.head, pull_request.into, pull_request.is_draft, self.rules, self.queue_entry),
            sorted((check.name, check.state) for check in self.checks),
            [(comment.id, comment.body) for comment in self.comments if not texts.is_own(comment)],
            [
                (review.id, review.verdict, review.body, [comment.body for comment in review.comments])
                for review in self.reviews
            ],
        )
        return hashlib.sha256(msgspec.json.encode(facts)).hexdigest()[:16]


def read(forge: Forge, pull_request: PullRequest, state: State) -> Activity:
    """Read the activity on an open pull request."""
    number = pull_request.number
    rules = forge.rules(pull_request.into)
    # A queue that classic branch protection requires shows only in the response to a merge.
    entry = forge.queue_entry(number) if rules.has_merge_queue or state.offered_head else None
    checks = forge.checks(pull_request.head)
    return Activity(pull_request, checks, forge.comments(number), forge.reviews(number), rules, entry)


def pause_seconds(idle_us: int, poll_seconds: float, seconds_max: float = BACKOFF_SECONDS_MAX) -> float:
    """Return the delay before polling a pull request again. It grows with the idle time."""
    return max(poll_seconds, min(BACKOFF_SHARE * idle_us / SECOND_US, seconds_max))


@dataclass
class Feedback:
    """The trusted comments that Tessera has not acted on, by a key that changes if one is edited."""

    requests: dict[str, str] = field(default_factory=dict)  # quoted for an agent
    remarks: set[str] = field(default_factory=set)  # the requests after which a reply needs no new approval
    approving: set[str] = field(default_factory=set)  # those that came with an approval
    dismissed: dict[str, Comment] = field(default_factory=dict)  # with their review, before they were read
    commands: dict[str, str] = field(default_factory=dict)  # "retry" or "accept"
    withheld: list[Comment] = field(default_factory=list)  # requests that reply to an untrusted comment


def unhandled_feedback(
    forge: Forge, activity: Activity, handled: Collection[str], listed: Collection[str]
) -> Feedback:
    """Return the new and the edited comments of trusted accounts.

    Pleasantries such as "LGTM" are skipped. So are comments from bots, unless the bot is in `listed`.
    """
    feedback = Feedback()
    room = REQUESTS_CHARS_MAX
    comments = dict(sorted(_comments(activity), key=lambda entry: entry[1].created_at))
    approving = _names(activity, "approved")
    dismissed = _names(activity, "dismissed")
    for name, comment in comments.items():
        # Bots update their summaries after each push, so their edits do not count.
        version = "" if texts.is_bot(comment.author) else texts.digest(comment.body)[:6]
        # An approval's bare name records that its verdict was seen, not its text.
        is_approval = name in approving and name.startswith("r")
        key = f"{name}:{version}" if version or is_approval else name
        is_old = f"{name}:{version}" in handled or (name in handled and not is_approval)
        if is_old or not texts.reaches_agent(forge, comment, listed):
            continue
        if name in dismissed:
            feedback.dismissed[key] = comment
            continue
        if name in approving or texts.is_for_others(forge, comment):
            feedback.remarks.add(key)
        word = texts.word_in(comment.body)
        if word in (texts.RETRY, texts.ACCEPT):
            feedback.commands[key] = word
            continue
        is_edited = any(each.startswith(f"{name}:") for each in handled)
        verb = "approved, and wrote" if is_approval else "wrote"
        request = _quotation(forge, comment, "replaced an earlier comment" if is_edited else verb, comments)
        if comment.hunk:
            hunk = "\n".join(comment.hunk.splitlines()[-HUNK_LINES_MAX:])[-LOG_CHARS_MAX:]
            request += "\n\n" + quoted("The comment is on the last line of this part of the diff:", hunk)
        parent = comments.get(f"l{comment.reply_to}")
        if parent and forge.is_trusted(parent.author):
            request += "\n\nIt replies to this thread, in which " + _quotation(
                forge, parent, "wrote", comments
            )
        elif parent:
            request += "\n\nIt replies to a comment by an untrusted account, which is left out."
            feedback.withheld.append(comment)
        feedback.requests[key] = request
        if name in approving:
            feedback.approving.add(key)
        room = room - len(request)
        if room <= 0:
            break
    return feedback


def _latest_verdicts(forge: Forge, reviews: Sequence[Review]) -> list[Review]:
    """Return each trusted account's latest approval or request for changes, even if it was dismissed."""
    latest = {review.author: review for review in reviews if review.verdict != "commented"}
    return [review for review in latest.values() if forge.is_trusted(review.author)]


def approving_reviews(forge: Forge, reviews: Sequence[Review], head: str) -> list[Review]:
    """Return the reviews by trusted accounts that approve the commit `head`.

    Only each account's latest verdict counts.
    """
    return [
        each
        for each in _latest_verdicts(forge, reviews)
        if each.verdict == "approved" and each.commit == head
    ]


def describe_messages(notes: Sequence[Note]) -> str:
    """Point an agent to the unread messages from the issue, which are elsewhere in its prompt."""
    which = (
        "message from the issue below is"
        if len(notes) == 1
        else f"{len(notes)} messages from the issue below are"
    )
    return f"The last {which} new since your work was finished."


def objectors(forge: Forge, reviews: Sequence[Review]) -> list[str]:
    """Return the trusted accounts whose latest verdict requests changes."""
    return [each.author for each in _latest_verdicts(forge, reviews) if each.verdict == "changes_requested"]


def describe_failures(forge: Forge, failed: Sequence[Check]) -> str:
    """Describe failed CI jobs, with the ends of their logs."""
    paragraphs = []
    for number, check in enumerate(failed):
        log = forge.log_end(check, LOG_CHARS_MAX) if number < LOGS_MAX else ""
        headline = f"The CI job {check.name} has failed{f' ({check.url})' if check.url else ''}."
        if log:
            paragraphs.append(quoted(f"{headline} Its log ends with:", log))
        else:
            summary = check.summary[: LOG_CHARS_MAX if number < LOGS_MAX else 0]
            paragraphs.append(quoted(f"{headline} Its log is not available.", summary).rstrip())
    return "\n\n".join(paragraphs)


def _quotation(forge: Forge, comment: Comment, verb: str, comments: dict[str, Comment]) -> str:
    place = ":".join(str(part) for part in (comment.path, comment.line) if part)
    side = " (a line of the old version)" if comment.is_on_old_side else ""
    text = texts.without_prefix(without_untrusted(comment, [*comments.values()], forge.is_trusted))
    text = text if len(text) <= COMMENT_CHARS_MAX else f"{text[:COMMENT_CHARS_MAX]}\n[truncated]"
    return quoted(f"{comment.author} {verb}{f' on {place}{side}' if place else ''}:", text)


def _comments(activity: Activity) -> Iterator[tuple[str, Comment]]:
    for comment in activity.comments:
        yield f"c{comment.id}", comment
    for review in activity.reviews:
        yield from _comments_in(review)


def _comments_in(review: Review) -> Iterator[tuple[str, Comment]]:
    yield f"r{review.id}", Comment(review.id, review.author, review.body, review.submitted_at)
    for comment in review.comments:
        yield f"l{comment.id}", comment


def _names(activity: Activity, verdict: Verdict) -> set[str]:
    """Return the names of the reviews with this `verdict`, and of their line comments."""
    return {name for each in activity.reviews if each.verdict == verdict for name, _ in _comments_in(each)}
