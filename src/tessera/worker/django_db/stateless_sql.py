"""Recognize SQL that leaves nothing in its session. A gap in these lists only delays a release."""

from __future__ import annotations

import re
from typing import Final

from tessera.storage.app_connections import OWN_SQL

_START: Final = re.compile(r"[\s(]*(select|insert|update|delete|with|savepoint|release|rollback|set local)\b")
_INSERT_TARGET: Final = re.compile(r"""^\s*insert\s+(or\s+)?(ignore\s+)?into\s+[\w."`]+""")
# A second statement, a comment that may hide a call, `select into`, or a variable of MySQL.
_UNCLEAR: Final = re.compile(r";\s*\S|--|/\*|\binto\b|@\w")
_CALLED: Final = re.compile(r"""(?<![\w."`$])([\w."`$]+)\s*\(""")
_KEYWORDS_AND_FUNCTIONS: Final = frozenset({
    "all", "and", "any", "as", "by", "conflict", "distinct", "else", "except", "exists", "filter", "from",
    "having", "in", "intersect", "join", "not", "on", "or", "over", "select", "then", "union", "using",
    "values", "when", "where",
    "abs", "array_agg", "avg", "cast", "coalesce", "concat", "count", "date_trunc", "extract", "greatest",
    "least", "length", "lower", "max", "min", "now", "nullif", "numeric", "pg_backend_pid", "pg_sleep",
    "random", "replace", "round", "row_number", "statement_timestamp", "sum", "unnest", "upper", "varchar",
})  # fmt: skip


def is_stateless(sql: str, vendor: str) -> bool:
    """Return True for one statement that only reads or changes rows, and calls only well-known functions."""
    if sql.startswith(OWN_SQL) or (vendor == "sqlite" and sql.startswith("BEGIN")):  # from `atomic`
        return True
    text = _INSERT_TARGET.sub("insert,", sql.lower())
    if not _START.match(text) or _UNCLEAR.search(text):
        return False
    return _KEYWORDS_AND_FUNCTIONS.issuperset(_CALLED.findall(text))
