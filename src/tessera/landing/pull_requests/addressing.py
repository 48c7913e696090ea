"""Determine whether a comment on the forge is meant for Tessera, and whether it is a command."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from tessera.landing.pull_requests import texts
from tessera.repository.forges.model import Comment, Forge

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
    if texts.is_own(comment):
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
