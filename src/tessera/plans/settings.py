"""Parse the settings at the end of a plan item's title, such as `after=T001` and `report=true`.

`id=` names the item, and `after=` lists the items that it waits for. `alone=` locks a resource, `effect=`
sets the side effects that the task may have, and `report=true` asks for an answer instead of changes.
`proof=` takes a shell command in backticks, which must fail without the change and pass with it.
"""

from __future__ import annotations

import posixpath
import re
from itertools import takewhile
from typing import Final

from tessera.plans.model import Item, Remark

_SETTING: Final = re.compile(r"(?:alone|effect|after|id)=[^`]+|report=true")
# `id=` and `after=` are common in code and URLs, so they count only as words of their own.
_MISPLACED: Final = re.compile(r"(?:(?<![\w-])(?:alone|effect)|(?<![^\s(`])(?<!\w\()after)=[^\s`\"'{]{1,80}")
_PROOF: Final = re.compile(r"\sproof=(`{1,3})(?!`)(?P<command>.{1,2000}?)(?<!`)\1(?!\S)")
_MISPLACED_PROOF: Final = re.compile(r"(?<![^\s`])proof=\S{1,80}")
_RESOURCE_SEPARATOR: Final = re.compile(r",(?=\w+:)")
_WHERE: Final = "Put settings at the end of the item's first line, without backticks."
_WHERE_PROOF: Final = "Put proof=`COMMAND`, with those backticks, at the end of the item's first line."
_PATH: Final = "path:"


def stripped(title: str) -> str:
    """Return a title without its trailing settings."""
    title, _ = _split_proof(title)
    last_words_first = reversed(title.split()[1:])  # the first word is never a setting
    count = len(list(takewhile(_SETTING.fullmatch, last_words_first)))
    return title.rsplit(None, count)[0] if count else title


def take(item: Item) -> list[Remark]:
    """Strip trailing settings such as `after=T001` from a plan item's title, and apply them.

    Return a warning for each setting that is misplaced, and therefore has no effect.
    """
    title, item.proof = _split_proof(item.title)
    item.title = stripped(title)
    for name, _, value in (word.partition("=") for word in title[len(item.title) :].split()):
        if name == "alone":
            item.alone += map(_normalized, _RESOURCE_SEPARATOR.split(value))
        elif name == "after":
            item.after += filter(None, value.split(","))
        elif name == "report":
            item.is_report = True
        elif name == "id":
            item.key = item.given_key = value
        else:
            item.effect_class = item.effect_class or value
    if item.skipped:
        return []
    warnings = [
        f"'{name}' is locked as one resource. To lock several, name the type of each: alone=path:a,path:b"
        for name in item.alone
        if "," in name
    ]
    warnings += map(describe_misplaced, misplaced(item))
    return [Remark(item.place, text, is_warning=True) for text in warnings]


def misplaced(item: Item) -> list[str]:
    """Return the words that look like settings, and that `take` has left in an item's text."""
    text = f"{item.title}\n{item.body}"
    return list(dict.fromkeys([*_MISPLACED.findall(text), *_MISPLACED_PROOF.findall(text)]))


def describe_misplaced(text: str) -> str:
    """Return the warning about one result of `misplaced`."""
    return f"'{text}' has no effect. {_WHERE_PROOF if text.startswith('proof=') else _WHERE}"


def _split_proof(title: str) -> tuple[str, str | None]:
    """Return a title without its proof, and the command. Only other settings may follow it."""
    match = _PROOF.search(title)
    if match is None or not all(map(_SETTING.fullmatch, title[match.end() :].split())):
        return title, None
    return title[: match.start()] + title[match.end() :], match["command"].strip()


def _normalized(name: str) -> str:
    """Normalize the path in a resource name, so that `path:./src` becomes `path:src`.

    The store compares resource names literally. Names without the `path:` prefix are returned unchanged.
    """
    return _PATH + posixpath.normpath(name.removeprefix(_PATH)) if name.startswith(_PATH) else name
