"""Parse the settings at the end of a plan item's title, such as `after=T001` and `report=true`."""

from __future__ import annotations

import posixpath
import re
from typing import Final

from tessera.plans.model import Item, Remark

_SETTING: Final = re.compile(r"(alone|effect|after|id|report(?==true$))=([^`]+)")
# `id=` and `after=` are common in code and URLs, so they count only as words of their own.
_MISPLACED: Final = re.compile(r"(?:(?<![\w-])(?:alone|effect)|(?<![^\s(`])(?<!\w\()after)=[^\s`\"'{]{1,80}")
_RESOURCE_SEPARATOR: Final = re.compile(r",(?=\w+:)")
_PATH: Final = "path:"


def take(item: Item) -> list[Remark]:
    """Strip trailing settings such as `after=T001` from a plan item's title, and apply them.

    Return a warning for each setting that is misplaced, and therefore has no effect.
    """
    words = item.title.split()
    found: list[tuple[str, str]] = []
    while len(words) > 1 and (setting := _SETTING.fullmatch(words[-1])):
        found.append((setting[1], setting[2]))
        words.pop()
    item.title = item.title.rsplit(None, len(found))[0].strip() if found else item.title
    for name, value in reversed(found):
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
    warnings += (
        f"'{text}' has no effect. Put settings at the end of the item's first line, without backticks."
        for text in dict.fromkeys(_MISPLACED.findall(f"{item.title}\n{item.body}"))
    )
    return [Remark(item.place, text, is_warning=True) for text in warnings]


def _normalized(name: str) -> str:
    """Normalize the path in a resource name, so that `path:./src` becomes `path:src`.

    The store compares resource names literally. Names without the `path:` prefix are returned unchanged.
    """
    return _PATH + posixpath.normpath(name.removeprefix(_PATH)) if name.startswith(_PATH) else name
