"""The YAML block at the top of a Markdown file."""

from __future__ import annotations

import re
from typing import Any, Final

from tessera.core.errors import InvalidRequest

_FIELD: Final = re.compile(r"[\w-]+:(?:\s|$)")
_LEADING: Final = re.compile(r"\s*+(?:<!-- [0-9a-f -]+ -->\s*+)?")  # Cursor can put an id there
_FRONT_MATTER_ORDER: Final = re.compile(
    r"(?:sequential: *+(true|yes|false|no)|order: *+(sequential|parallel))\b", re.I
)
_HANDLE: Final = re.compile(r"^( *+- ++|\w++: ++\[?)(@[\w.-]++)", re.M)  # common, but invalid without quotes
_SIZE_MAX: Final = 65_536


def front_matter_length(lines: list[str]) -> int:
    """Return the number of lines of the front matter, including its delimiters, or 0 if there is none."""
    start = next((index for index, line in enumerate(lines) if not _LEADING.fullmatch(line)), 0)
    if lines[start].rstrip() != "---":
        return 0
    end = next((at for at in range(start + 1, len(lines)) if lines[at].rstrip() in ("---", "...")), 0)
    first = next((line for line in lines[start + 1 : end] if line.strip() and not line.startswith("#")), "")
    return end + 1 if _FIELD.match(first) else 0


def front_matter_names(lines: list[str]) -> set[str]:
    """Return the names of the top-level fields."""
    return {line.partition(":")[0] for line in lines if _FIELD.match(line)}


def is_sequential(lines: list[str]) -> bool | None:
    """Return True if the front matter says that tasks run in order, or False if in parallel.

    Reads `sequential: true|false` and `order: sequential|parallel`. Returns None if neither is present.
    """
    order = next(filter(None, map(_FRONT_MATTER_ORDER.match, lines)), None)
    return order and (order[1] or order[2]).lower() in ("true", "yes", "sequential")


def front_matter_texts(fields: dict[str, Any], name: str) -> list[str]:
    """Return the strings in a field, which may hold one or a list."""
    value = fields.get(name)
    return [
        text for text in (value if isinstance(value, list) else [value]) if text and isinstance(text, str)
    ]


def front_matter_text(fields: dict[str, Any], name: str) -> str:
    """Return a field as one string, which is empty if the field is missing."""
    return " ".join(front_matter_texts(fields, name))


def front_matter_fields(lines: list[str], file: str, offset: int = 0) -> dict[str, Any]:
    """Parse the front matter into a dict, with every scalar as a string.

    `offset` is the number of the file's lines that precede `lines`.

    Raises `InvalidRequest` if it is too long or is not valid YAML.
    """
    import yaml  # slow to import, and few plans need it

    kept = ["" if line.rstrip() == "---" or _LEADING.fullmatch(line) else line for line in lines[1:-1]]
    source = _HANDLE.sub(r"\1'\2'", "\n".join(kept))
    if len(source) > _SIZE_MAX:
        raise InvalidRequest(f"{file}:1: the front matter exceeds {_SIZE_MAX:,} characters. Shorten it.")
    try:
        found = yaml.BaseLoader(source).get_single_data()
    except (yaml.YAMLError, RecursionError) as error:
        mark = getattr(error, "problem_mark", None)
        line = offset + (mark.line + 2 if mark else 1)
        cause = getattr(error, "problem", "it cannot be parsed")
        raise InvalidRequest(
            f"{file}:{line}: the front matter is not valid YAML ({cause}). "
            "Put values that contain punctuation in quotes."
        ) from None
    return found if isinstance(found, dict) else {}
