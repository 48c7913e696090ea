"""Parse the settings at the end of a plan item's title, such as `after=T001` and `report=true`.

`id=` names the item, and `after=` lists the items that it waits for. `alone=` locks a resource, `effect=`
sets the side effects that the task may have, and `report=true` asks for an answer instead of changes.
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
_RESOURCE_SEPARATOR: Final = re.compile(r",(?=\w+:)")
WHERE: Final = "Put settings at the end of the item's first line, without backticks."
_PATH: Final = "path:"


def stripped(title: str) -> str:
    """Return a title without its trailing settings."""
    last_words_first = reversed(title.split()[1:])  # the first word is never a setting
    count = len(list(takewhile(_SETTING.fullmatch, last_words_first)))
    return title.rsplit(None, count)[0] if count else title


def take(item: Item) -> list[Remark]:
    """Strip trailing settings such as `after=T001` from a plan item's title, and apply them.

    Return a warning for each setting that is misplaced, and therefore has no effect.
    """
    title, item.title = item.title, stripped(item.title)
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
    warnings += (f"'{text}' has no effect. {WHERE}" for text in misplaced(item))
    return [Remark(item.place, text, is_warning=True) for text in warnings]


def misplaced(item: Item) -> list[str]:
    """Return the words that look like settings, and that `take` has left in an item's text."""
    return list(dict.fromkeys(_MISPLACED.findall(f"{item.title}\n{item.body}")))


def _normalized(name: str) -> str:
    """Normalize the path in a resource name, so that `path:./src` becomes `path:src`.

    The store compares resource names literally. Names without the `path:` prefix are returned unchanged.
    """
    return _PATH + posixpath.normpath(name.removeprefix(_PATH)) if name.startswith(_PATH) else name
