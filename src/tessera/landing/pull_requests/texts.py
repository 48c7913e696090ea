"""The text that Tessera exchanges with people on a forge: descriptions, comments and commands.

Text from agents is escaped so that it cannot close issues, mention users or change the page around it.

Each of Tessera's own comments starts with a hidden marker, `<!-- tessera:KEY DIGEST IDS -->`. The key is the
kind of comment, and the digest identifies its subject, so that `comment_once` never posts it twice.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from tessera.api.untrusted import quote
from tessera.core.redaction import MARK
from tessera.repository import transcript
from tessera.repository.forges.model import Comment, Forge, ForgeError, ForgeUnavailable

CANCELLED: Final = "cancelled"  # starts the key of the comment with which Tessera closes a pull request
ANSWERED: Final = "answered"  # likewise, of the comment that acknowledges an answer
UNREAD: Final = "unread"  # likewise, of the notice that no agent will act on a comment
CLOSES: Final = "Closes"
PART_OF: Final = "Part of"  # in the description of a subtask's pull request
REASON_CHARS_MAX: Final = 600
_MARKER: Final = "<!-- tessera:"
_JOINER: Final = "\N{WORD JOINER}"  # invisible
_ACTION: Final = re.compile(
    r"\b((?:close[sd]?|fix(?:e[sd])?|resolve[sd]?|reopen(?:s|ed)?)\b[\s:*_]*)"
    r"(?=[\[(<]?(?:(?:[\w.-]+/[\w.-]+)?[#!]\d|GH-\d|https?://\S+/(?:issues|pulls?)/\d))",
    re.IGNORECASE,
)
_MENTION: Final = re.compile(r"(?<![A-Za-z0-9])(@|&#0*64;|&#x0*40;|&commat;)(?=\w)", re.IGNORECASE)
_MARKUP: Final = re.compile(r"(<(?=[A-Za-z/!?])|!(?=\[))")  # begins raw HTML or an image
_ASSIGNED_SECRET: Final = re.compile(r"((?:password|passwd|secret|token|key)\w{0,20}=)\S+", re.IGNORECASE)
_SECTION: Final = re.compile(rf"{_MARKER}begin (\w+) -->(.*?){_MARKER}end -->", re.DOTALL)
COMMAND_PREFIX: Final = "/tessera"
RETRY: Final = "retry"
ACCEPT: Final = "accept"
ARGUMENTS_MAX: Final = 3  # of another bot's command
ASIDE_WORDS_MAX: Final = 6  # in a remark to another person
_BOT: Final = re.compile(r"(^|[-_\[])bot\]?$|-actions$", re.IGNORECASE)
# Bots that take commands under a name that does not reveal them
_ASSISTANT: Final = re.compile(
    r"bors|claude|coderabbit(ai)?|codex|copilot|cursor|\w+bot|gemini-\S+|greptile(ai)?|mergify(io)?|renovate"
    r"|sourcery-ai",
    re.IGNORECASE,
)
_PREFIX: Final = re.compile(rf"\s*[/@]{COMMAND_PREFIX[1:]}\b[:,]?\s*", re.IGNORECASE)
_ADDRESS: Final = re.compile(r"(?:/?(?:cc|fyi|ping|ptal)\b:?\s*)?((?:@[\w/\[\]-]+[\s,:]*)+)(.*)", re.I | re.S)
_SLASH_COMMAND: Final = re.compile(rf"(?:/[a-z][\w-]*|bors)(?: +\S+){{0,{ARGUMENTS_MAX}}}")
_PLEASANTRY: Final = re.compile(
    r"\b(?:lgtm|looks good(?: to me)?|thanks|thank you|approved?|ship it|nice|great|ok(?:ay)?)\b|\+1|:\w+:",
    re.IGNORECASE,
)
# "/api should return 404" and "@ada is right: rename it" are sentences about their first word.
_VERB: Final = re.compile(r"\S* *\b(?:'s|is|are|was|has|should|must|needs|returns|fails|does)\b", re.I)


def without_actions(text: str) -> str:
    """Reword phrases such as "Fixes #12" in `text`, so that the forge does not close the issue."""
    return _ACTION.sub(lambda match: f"{match[1].rstrip()} issue ", text)


def inert(text: str) -> str:
    """Sanitize `text` for posting on a forge.

    Known secrets are redacted. The result cannot mention users, contain HTML or images, leave a code block
    open, or close issues with a phrase such as "Fixes #1".
    """
    text = _MENTION.sub(rf"\1{_JOINER}", without_actions(transcript.current().redact(text)))
    text = _MARKUP.sub(rf"\1{_JOINER}", text)
    from markdown_it import MarkdownIt  # deferred: a team without a forge does not need it

    last = MarkdownIt().parse(f"{text}\n\nend")[-1]
    return f"{text}\n{last.markup}" if last.type == "fence" else text


def quotation(text: str, chars_max: int = REASON_CHARS_MAX) -> str:
    """Return a block quote of an error or an agent's words, without secrets and with a long middle cut."""
    text = _ASSIGNED_SECRET.sub(rf"\1{MARK}", transcript.current().redact(text.strip()))
    text = re.sub(rf"(?<![\w/]){re.escape(str(Path.home()))}(?=/\w|/\.)", "~", text)
    if len(text) > chars_max:
        text = f"{text[: chars_max // 2]}\n…\n{text[-chars_max // 2 :]}"
    return quote(text)


def description(summary: str, issue: str | None, facts: Sequence[str], relation: str = CLOSES) -> str:
    """Return Tessera's section of a pull request description. `issue` is a reference like "#12"."""
    paragraphs = [f"{relation} {issue}" if issue else "", inert(summary), inert(" · ".join(facts))]
    text = "\n\n".join(filter(None, paragraphs))
    return f"{_MARKER}begin {digest(text)} -->\n\n{text}\n\n{_MARKER}end -->"


def begins_with(body: str, line: str) -> bool:
    """Return True if `line` is the first line of Tessera's section in the description `body`."""
    match = _SECTION.search(body)
    return match is not None and match[2].strip().splitlines()[:1] == [line]


def updated(body: str, section: str) -> str:
    """Replace Tessera's section of the pull request description `body` with `section`.

    Return `body` unchanged if a person has edited or removed that section.
    """
    match = _SECTION.search(body)
    if match is None or match[1] != digest(match[2]) or section.startswith(f"{_MARKER}begin {match[1]} "):
        return body
    return body[: match.start()] + section + body[match.end() :]


def is_own(comment: Comment) -> bool:
    """Return True if Tessera wrote `comment`, judging by the hidden marker at its start.

    Checking the comment's author would not work, because Tessera may post under a person's account.
    """
    return comment.body.startswith(_MARKER)


def own_comments(forge: Forge, comments: Sequence[Comment], key: str, subject: str = "") -> list[Comment]:
    """Return the comments that Tessera posted with the tag `key`, and about `subject` if it is given.

    The tag is in an invisible HTML comment. Only comments from Tessera's own account or a trusted account
    count.
    """
    start = f"{_MARKER}{key} {digest(subject) if subject else ''}"
    marked = [each for each in comments if each.body.startswith(start)]
    return [each for each in marked if forge.is_own_account(each.author) or forge.is_trusted(each.author)]


def answer_ids(forge: Forge, comments: Sequence[Comment]) -> set[int]:
    """Return the ids of the comments that Tessera has taken as answers, unless they were edited since."""
    ids = ids_in(forge, comments, ANSWERED)
    return {
        each.id
        for each in comments
        if each.id in ids
        for subject in (version_of(each), str(each.id))  # earlier releases recorded only the id
        if own_comments(forge, comments, ANSWERED, subject)
    }


def version_of(comment: Comment) -> str:
    """Return the subject of a response to `comment`, which changes if that comment is edited."""
    return f"{comment.id} {comment.body}"


def ids_in(forge: Forge, comments: Sequence[Comment], key: str) -> set[int]:
    """Return the `ids` of the comments that `comment_once` has posted with the tag `key`."""
    markers = (each.body.partition("-->")[0].split() for each in own_comments(forge, comments, key))
    # The ids follow three words: "<!--", the key and the digest.
    return {int(word) for marker in markers for word in marker[3:] if word.isdecimal()}


def comment_once(forge: Forge, number: int, key: str, subject: str, text: str, *ids: int) -> None:
    """Comment on an issue or a pull request, unless a comment with this `key` and `subject` exists.

    `ids` are the comments or pull requests to which this one responds.
    """
    if not own_comments(forge, forge.comments(number), key, subject):
        tag = " ".join([key, digest(subject), *map(str, ids)])
        forge.add_comment(number, f"{_MARKER}{tag} -->\n\n{inert(text)}")


def comment_if_allowed(forge: Forge, number: int, key: str, subject: str, text: str) -> None:
    """Call `comment_once` for a comment that must not hold up a task, even if its thread is locked."""
    try:
        comment_once(forge, number, key, subject, text)
    except ForgeError as error:
        if isinstance(error, ForgeUnavailable):
            raise


def digest(text: str) -> str:
    """Return a short hash of `text` that ignores differences in white space."""
    return hashlib.sha256(" ".join(text.split()).encode(errors="replace")).hexdigest()[:12]


def is_bot(login: str) -> bool:
    """Return True if an account's name shows that it is a bot."""
    return bool(_BOT.search(login))


def is_heard(forge: Forge, comment: Comment, listed: Collection[str]) -> bool:
    """Return True if `comment` is from a trusted account, and is not meant for another bot or person.

    A bot is heard only if it is in `listed`.
    """
    return not is_for_others(forge, comment) and _is_trusted(forge, comment, listed)


def reaches_agent(forge: Forge, comment: Comment, listed: Collection[str]) -> bool:
    """Return True unless `comment` is untrusted, a command for another bot, or only "LGTM" or "cc @USER".

    The agent decides whether words that are addressed to another person concern it.
    """
    text = comment.body.strip()
    if is_for_others(forge, comment):
        match = _ADDRESS.fullmatch(text)
        text = match[2] if match and not _is_assistant(_names_in(match)[0]) else ""
    return bool(re.search(r"[\w?]", _PLEASANTRY.sub("", text))) and _is_trusted(forge, comment, listed)


def _is_trusted(forge: Forge, comment: Comment, listed: Collection[str]) -> bool:
    if is_own(comment):
        return False
    is_listed = comment.author.lower() in map(str.lower, listed)
    return (is_listed or not is_bot(comment.author)) and forge.is_trusted(comment.author)


def has_prefix(text: str) -> bool:
    """Return True if a comment's text begins with `/tessera`."""
    return bool(_PREFIX.match(text))


def without_prefix(text: str) -> str:
    """Return a comment's text without a leading `/tessera`."""
    return (text[match.end() :] if (match := _PREFIX.match(text)) else text).strip()


def word_in(text: str) -> str:
    """Return a comment's text in the form in which it is compared with words such as "retry"."""
    return without_prefix(text.strip().strip("`")).strip("`\"'*.! ").lower()


def is_for_others(forge: Forge, comment: Comment) -> bool:
    """Return True if `comment` looks like a command for another bot, or an aside to another person."""
    text = comment.body.strip()
    if has_prefix(text):
        return False
    if match := _ADDRESS.fullmatch(text):
        names = _names_in(match)
        rest = match[2]
        is_aside = len(rest.split()) <= ASIDE_WORDS_MAX and not _VERB.match(f"@ {rest}")
        return (is_aside or _is_assistant(names[0])) and not any(map(forge.is_own_account, names))
    lines = filter(None, map(str.strip, text.splitlines()))
    return all(_SLASH_COMMAND.fullmatch(line) and not _VERB.match(line) for line in lines)


def _names_in(address: re.Match[str]) -> list[str]:
    return re.findall(r"@([\w/\[\]-]+)", address[1])


def _is_assistant(name: str) -> bool:
    return is_bot(name) or bool(_ASSISTANT.fullmatch(name))
