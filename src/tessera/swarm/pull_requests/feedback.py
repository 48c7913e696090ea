"""Select the trusted comments and CI failures on a pull request, and format them for an agent."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from tessera.swarm.forges.model import Check, Comment, Forge, Review
from tessera.swarm.forges.quotations import without_untrusted
from tessera.swarm.pull_requests import texts
from tessera.swarm.pull_requests.activity import Activity
from tessera.swarm.runners.task_prompt import quoted

COMMENT_CHARS_MAX: Final = 10_000
REQUESTS_CHARS_MAX: Final = 60_000  # in one round; the remaining comments wait for the next
LOG_CHARS_MAX: Final = 6_000
LOGS_MAX: Final = 8
_BOT: Final = re.compile(r"(^|[-_\[])bot\]?$|-actions$", re.IGNORECASE)
_PLEASANTRY: Final = re.compile(
    r"\b(?:lgtm|looks good(?: to me)?|thanks|thank you|approved?|ship it|nice|great|ok(?:ay)?)\b|\+1|:\w+:",
    re.IGNORECASE,
)
_BOT_COMMAND: Final = re.compile(r"/[a-z][\w-]*(?: [\w@-]+)?")  # such as /retest


def requests(
    forge: Forge, activity: Activity, handled: Collection[str], listed: Collection[str]
) -> dict[str, str]:
    """Return the unhandled comments from trusted accounts, as a map from comment key to quoted text.

    Pleasantries such as "LGTM" are skipped. So are comments from bots, unless the bot is in `listed`.
    """
    found, room = {}, REQUESTS_CHARS_MAX
    bots = {name.lower() for name in listed}
    comments = dict(sorted(_comments(activity), key=lambda entry: entry[1].created_at))
    for key, comment in comments.items():
        if key in handled or texts.is_own(comment) or not _asks_for_something(comment.body):
            continue
        if (_BOT.search(comment.author) and comment.author.lower() not in bots) or not forge.is_trusted(
            comment.author
        ):
            continue
        place = ":".join(str(part) for part in (comment.path, comment.line) if part)
        text = without_untrusted(comment, [*comments.values()], forge.is_trusted).strip()
        text = text if len(text) <= COMMENT_CHARS_MAX else f"{text[:COMMENT_CHARS_MAX]}\n[truncated]"
        found[key] = quoted(f"{comment.author} wrote{f' on {place}' if place else ''}:", text)
        if (room := room - len(found[key])) <= 0:
            break
    return found


def verdicts(forge: Forge, reviews: Sequence[Review]) -> list[Review]:
    """Return each trusted account's latest approval or request for changes."""
    latest = {review.author: review for review in reviews if review.verdict != "commented"}
    return [review for review in latest.values() if forge.is_trusted(review.author)]


def approvals(forge: Forge, reviews: Sequence[Review], head: str) -> list[Review]:
    """Return the reviews by trusted accounts that approve the commit `head`.

    Only each account's latest verdict counts.
    """
    return [each for each in verdicts(forge, reviews) if each.verdict == "approved" and each.commit == head]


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


def _comments(activity: Activity) -> Iterator[tuple[str, Comment]]:
    for comment in activity.comments:
        yield f"c{comment.id}", comment
    for review in activity.reviews:
        if review.verdict != "approved":
            yield f"r{review.id}", Comment(review.id, review.author, review.body, review.submitted_at)
        for comment in review.comments:
            yield f"l{comment.id}", comment


def _asks_for_something(text: str) -> bool:
    rest = _PLEASANTRY.sub("", text)
    return bool(re.search(r"[\w?]", rest)) and not _BOT_COMMAND.fullmatch(text.strip())
