"""Judge from the text of a PostgreSQL statement whether it writes."""

from __future__ import annotations

import re
from typing import Final

from tessera.worker.django_db.stateless_sql import is_stateless

_COMMENT_OR_STRING: Final = re.compile(r"--[^\n]*|/\*.*?\*/|'[^']*'|(\$\w*\$).*?\1", re.DOTALL)
_WRITE: Final = re.compile(
    r"(with\b.*[()]\s*)?(insert|update|delete|merge)\s|copy\s+[^(\s].*\bfrom\b", re.DOTALL
)
_QUERY: Final = re.compile(r"(select|with|insert|update|delete|merge|call|do|execute)\b")
_DEFINITION: Final = re.compile(r"(create(?!\s+temp)|alter|drop|truncate|refresh)\b")


def _split_sql(sql: str) -> list[str]:
    """Return the statements in lower case, without comments and strings. The other functions take these."""
    parts = _COMMENT_OR_STRING.sub(" ", sql).lower().split(";")
    return [each.strip() for each in parts if each.strip()]


def is_write(statement: str) -> bool:
    """Return True if the statement's purpose is to change rows."""
    return bool(_WRITE.match(statement))


def may_write(statement: str) -> bool:
    """Return True for a write, a change to the schema, or a call of an unknown function."""
    if is_write(statement) or _DEFINITION.match(statement):
        return True
    return takes_snapshot(statement) and not is_stateless(statement, "postgresql")


def takes_snapshot(statement: str) -> bool:
    """Return True if the statement is known to fix its transaction's isolation level and snapshot."""
    return bool(_QUERY.match(statement))
