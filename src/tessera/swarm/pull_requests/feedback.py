"""Select the trusted comments and CI failures on a pull request, and format them for an agent."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from tessera.swarm.forges.model import Check, Comment, Forge, Review
from tessera.swarm.forges.quotations import without_untrusted
from tessera.swarm.pull_requests import addressing, texts
from tessera.swarm.pull_requests.activity import Activity
from tessera.swarm.runners.prompts.task_prompt import quoted

COMMENT_CHARS_MAX: Final = 10_000
REQUESTS_CHARS_MAX: Final = 60_000  # in one round; the remaining comments wait for the next
HUNK_LINES_MAX: Final = 8
LOG_CHARS_MAX: Final = 6_000
LOGS_MAX: Final = 8
_PLEASANTRY: Final = re.compile(
    r"\b(?:lgtm|looks good(?: to me)?|thanks|thank you|approved?|ship it|nice|great|ok(?:ay)?)\b|\+1|:\w+:",
    re.IGNORECASE,
)


@dataclass
class Feedback:
    """The trusted comments that Tessera has not acted on, by a key that changes if one is edited."""

    requests: dict[str, str] = field(default_factory=dict)  # quoted for an agent
    commands: dict[str, str] = field(default_factory=dict)  # "retry" or "accept"
    withheld: list[Comment] = field(default_factory=list)  # requests that reply to an untrusted comment


def unhandled(
    forge: Forge, activity: Activity, handled: Collection[str], listed: Collection[str]
) -> Feedback:
    """Return the new and the edited comments of trusted accounts.

    Pleasantries such as "LGTM" are skipped. So are comments from bots, unless the bot is in `listed`.
    """
    found = Feedback()
    room = REQUESTS_CHARS_MAX
    comments = dict(sorted(_comments(activity), key=lambda entry: entry[1].created_at))
    answers = texts.answer_ids(forge, activity.comments)
    for name, comment in comments.items():
        # Bots update their summaries after each push, so their edits do not count.
        key = name if addressing.is_bot(comment.author) else f"{name}:{texts.digest(comment.body)[:6]}"
        is_old = key in handled or name in handled or (name.startswith("c") and comment.id in answers)
        if is_old or not _asks_for_something(comment.body) or not addressing.is_heard(forge, comment, listed):
            continue
        word = addressing.word_in(comment.body)
        if word in (addressing.RETRY, addressing.ACCEPT):
            found.commands[key] = word
            continue
        is_edited = any(each.startswith(f"{name}:") for each in handled)
        parts = _quotation(forge, comment, "replaced an earlier comment" if is_edited else "wrote", comments)
        if comment.hunk:
            hunk = "\n".join(comment.hunk.splitlines()[-HUNK_LINES_MAX:])[-LOG_CHARS_MAX:]
            parts += "\n\n" + quoted("The comment is on the last line of this part of the diff:", hunk)
        parent = comments.get(f"l{comment.reply_to}")
        if parent and forge.is_trusted(parent.author):
            parts += "\n\nIt replies to this thread, in which " + _quotation(forge, parent, "wrote", comments)
        elif parent:
            parts += "\n\nIt replies to a comment by an untrusted account, which is left out."
            found.withheld.append(comment)
        found.requests[key] = parts
        room = room - len(parts)
        if room <= 0:
            break
    return found


def verdicts(forge: Forge, reviews: Sequence[Review]) -> list[Review]:
    """Return each trusted account's latest approval or request for changes, even if it was dismissed."""
    latest = {review.author: review for review in reviews if review.verdict != "commented"}
    return [review for review in latest.values() if forge.is_trusted(review.author)]


def approvals(forge: Forge, reviews: Sequence[Review], head: str) -> list[Review]:
    """Return the reviews by trusted accounts that approve the commit `head`.

    Only each account's latest verdict counts.
    """
    return [each for each in verdicts(forge, reviews) if each.verdict == "approved" and each.commit == head]


def objectors(forge: Forge, reviews: Sequence[Review]) -> list[str]:
    """Return the trusted accounts whose latest verdict requests changes."""
    return [each.author for each in verdicts(forge, reviews) if each.verdict == "changes_requested"]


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
    text = addressing.without_prefix(without_untrusted(comment, [*comments.values()], forge.is_trusted))
    text = text if len(text) <= COMMENT_CHARS_MAX else f"{text[:COMMENT_CHARS_MAX]}\n[truncated]"
    return quoted(f"{comment.author} {verb}{f' on {place}{side}' if place else ''}:", text)


def _comments(activity: Activity) -> Iterator[tuple[str, Comment]]:
    for comment in activity.comments:
        yield f"c{comment.id}", comment
    for review in (each for each in activity.reviews if each.verdict != "dismissed"):
        if review.verdict != "approved":
            yield f"r{review.id}", Comment(review.id, review.author, review.body, review.submitted_at)
        for comment in review.comments:
            yield f"l{comment.id}", comment


def _asks_for_something(text: str) -> bool:
    return bool(re.search(r"[\w?]", _PLEASANTRY.sub("", text)))
