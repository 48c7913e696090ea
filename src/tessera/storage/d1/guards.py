"""Guards: statements that abort a batch if rows changed after they were read, or if a result is too large.

Cloudflare's D1 database runs a batch of SQL statements as one transaction, with no way to branch. A guard
therefore aborts the batch by raising an SQL error, whose message names the failed condition.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import D1_JSON_BYTES_MAX
from tessera.storage.d1.statements import (
    RESULT_BYTES_MAX,
    BoundStatement,
    Prepared,
    SqlExpression,
    as_rows,
    bind_named,
    bind_values,
    chunks,
    combined,
    json_sized_chunks,
    prepared,
)
from tessera.storage.d1.worker import Rejected, TooLarge
from tessera.storage.hints import Read

MARK: Final = "mark"  # the guard that fails while another process has locked the store
_SIZE: Final = "size"
_CONFLICT: Final = re.compile(r"lost (\w+)|UNIQUE constraint failed[^:]*(?::[\w., ]*)?")
_PAGING_PARAMETER: Final = re.compile(r"\b(limit|offset) [^,]{0,40}?\?")  # cannot refer to an outer query
_SINGLE_COMPARISONS_MAX: Final = 8  # per statement; more reads are compared through one JSON array


def require(condition: SqlExpression, name: str) -> BoundStatement:
    """Build an SQL statement that aborts its batch, reporting `name`, if `condition` is false."""
    return bind_named("lost", is_so=condition, what=f"lost {name} ")


def conflict_in(error: Rejected) -> str | None:
    """Return the name of the conflict check or unique constraint that aborted a batch.

    Returns None if `error` has any other cause.
    """
    match = _CONFLICT.search(str(error))
    if match is None:
        return None
    return match[1] or match[0]  # a guard's name, or else the constraint's message


def size_checks(sizes: Sequence[BoundStatement]) -> list[BoundStatement]:
    """Build SQL checks that abort a transaction if its query results would be too large.

    Each item of `sizes` is an SQL expression for the size of one result. The limit for the total is
    `RESULT_BYTES_MAX`.
    """
    return [
        require(
            SqlExpression(f"{' + '.join(terms)} <= {RESULT_BYTES_MAX * len(terms) // len(sizes)}", values),
            _SIZE,
        )
        for terms, values in combined(sizes)
    ]


def is_too_large(error: Rejected) -> bool:
    """Return True if the batch was aborted by one of the result size checks that `size_checks()` builds."""
    return conflict_in(error) == _SIZE


def request_too_large(error: TooLarge) -> InvalidRequest:
    """Return the error for an operation that is too large for one D1 transaction and cannot be split."""
    return InvalidRequest(
        f"the operation is too large for one D1 transaction ({error}). The transaction was not applied: "
        "retry with fewer items per call"
    )


def unchanged(reads: Mapping[Read, Sequence[Any]]) -> Iterator[BoundStatement]:
    """Yield statements that abort a batch if the results of earlier queries have changed.

    `reads` maps each query to the rows that it returned.
    """
    expected: dict[str, list[tuple[Read, list[str]]]] = defaultdict(list)
    for read, rows in reads.items():
        statement = prepared()[read.name]
        if statement.compared_columns:
            expected[read.name].append((read, statement.fingerprints(rows)))
    conditions = [entry for name, same in expected.items() for entry in _conditions(prepared()[name], same)]
    for terms, values in combined(conditions):
        # Unlike a chain of `and`, a `case` does not add to the depth of the expression.
        failures = " ".join(f"when not ({term}) then 0" for term in terms)
        yield require(SqlExpression(f"case {failures} else 1 end", values), "_".join(expected))


def compares_many(statement: Prepared) -> bool:
    """Return True if many runs of this query can be rechecked together, in one SQL condition.

    A transaction rechecks its queries at commit, to detect concurrent writes. If a query's `limit` or
    `offset` is a parameter, each run needs its own condition.
    """
    return _PAGING_PARAMETER.search(statement.text) is None


def _conditions(statement: Prepared, expected: list[tuple[Read, list[str]]]) -> Iterator[BoundStatement]:
    """Yield SQL conditions that check whether a query still returns the same rows.

    `expected` holds the parameters and the row fingerprints of each earlier execution of the query. Large
    comparisons are split, so that no parameter value exceeds D1's size limit.
    """
    together: list[tuple[object, ...]] = []
    are_many = len(expected) > _SINGLE_COMPARISONS_MAX and compares_many(statement)
    for read, fingerprints in expected:
        split = chunks(fingerprints, lambda entry: len(entry.encode()) + 1, D1_JSON_BYTES_MAX // 4)
        parts = list(split) or [[]]  # an empty result is compared too
        if are_many and len(parts) == 1 and not any(isinstance(entry, bytes) for entry in read.values):
            together.append((*read.values, ";".join(fingerprints) or None))
            continue
        offset = 0
        for part in parts:
            limit = -1 if part is parts[-1] else len(part)  # the last part also detects added rows
            condition = f"{statement.fingerprint_sql(limit, offset)} is ?{len(read.values) + 1}"
            yield bind_values(condition, (*read.values, ";".join(part) or None))
            offset += len(part)
    for rows in json_sized_chunks(together):
        yield BoundStatement(statement.all_unchanged_sql(), (as_rows(rows),))
