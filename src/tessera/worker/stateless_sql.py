"""Recognize SQL that leaves no state, such as a lock or a setting, in its database session.

After such statements, a worker may release the application's connection. Anything unrecognized counts as
leaving state, so a gap in these lists only delays a release.
"""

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
    "abs", "acos", "array", "array_agg", "ascii", "asin", "atan", "atan2", "avg", "bit_and", "bit_or",
    "bit_xor", "bool_and", "bool_or", "cast", "ceil", "ceiling", "char", "char_length", "chr", "coalesce",
    "concat", "concat_ws", "corr", "cos", "cot", "count", "covar_pop", "covar_samp", "cume_dist",
    "date_trunc", "degrees", "dense_rank", "digest", "encode", "exp", "extract", "first_value", "floor",
    "gen_random_uuid", "greatest", "instr", "json_array", "json_extract", "json_object", "json_type",
    "jsonb_agg", "jsonb_build_array", "jsonb_build_object", "lag", "last_value", "lead", "least", "left",
    "length", "ln", "log", "lower", "lpad", "ltrim", "max", "md5", "min", "mod", "now", "nth_value", "ntile",
    "nullif", "numeric", "ord", "percent_rank", "pg_backend_pid", "pg_sleep", "phraseto_tsquery", "pi",
    "plainto_tsquery", "power", "radians", "rand", "random", "rank", "repeat", "replace", "reverse", "right",
    "round", "row_number", "rpad", "rtrim", "setweight", "sha1", "sha2", "sha224", "sha256", "sha384",
    "sha512", "sign", "similarity", "sin", "sqrt", "statement_timestamp", "stddev_pop", "stddev_samp",
    "strftime", "string_agg", "strpos", "substr", "substring", "sum", "tan", "to_tsquery", "to_tsvector",
    "trim", "ts_headline", "ts_rank", "ts_rank_cd", "unaccent", "unicode", "unnest", "upper", "var_pop",
    "var_samp", "varchar", "websearch_to_tsquery", "word_similarity",
})  # fmt: skip


def is_stateless(sql: str, vendor: str) -> bool:
    """Return True for one statement that only reads or changes rows, and calls only well-known functions."""
    if sql.startswith(OWN_SQL) or (vendor == "sqlite" and sql.startswith("BEGIN")):  # from `atomic`
        return True
    text = _INSERT_TARGET.sub("insert,", sql.lower())
    if not _START.match(text) or _UNCLEAR.search(text):
        return False
    return _KEYWORDS_AND_FUNCTIONS.issuperset(_CALLED.findall(text))
