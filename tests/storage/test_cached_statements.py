"""A cached statement names every statement that writes to its tables."""

import re

import pytest

from tessera.storage import catalogue
from tessera.storage.dialects import D1, POSTGRES, SQLITE, Dialect

READ = re.compile(r"\b(?:from|join) (\w+)")
WRITTEN = re.compile(r"\b(?:into|update(?: or \w+)?|delete from|truncate(?: table)?) (\w+)")
# The writers that cannot change a cached statement's result.
HARMLESS = {
    "queue_named": {"exclude_other_transactions"},  # matches no row
    "queue_numbered": {"exclude_other_transactions"},
    "removal_has_begun": {"move_receipt_log"},  # keeps the number of rows
}


@pytest.mark.parametrize("dialect", [SQLITE, POSTGRES, D1], ids=["sqlite", "postgres", "d1"])
def test_a_cached_statement_names_the_writers_of_its_tables(dialect: Dialect) -> None:
    statements = catalogue.load(dialect=dialect)
    written = {name: set(WRITTEN.findall(each.text)) for name, each in statements.items()}
    declared = {
        name: set(each.remembered_until) for name, each in statements.items() if each.remembered_until
    }

    def writers_of(name: str) -> set[str]:
        read = set(READ.findall(statements[name].text))
        return {writer for writer, tables in written.items() if tables & read} - HARMLESS.get(name, set())

    assert declared
    assert declared == {name: writers_of(name) for name in declared}
