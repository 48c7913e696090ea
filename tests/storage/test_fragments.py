"""Statements include named fragments of SQL, and never spell out a fact that is encoded in another column."""

import re

import pytest

from tessera.storage import catalogue, dialects
from tessera.storage.catalogue import PACKAGE

# The mark of each encoding, and the fragments to use instead.
ENCODINGS = {
    "~ *": "has_recipient, has_no_recipient or recipient_key",
    "' *": "is_recipient",
    '"":': "awaits_limit",
    ".view": "is_view_key or view_key_hash",
    '"from_step"': "is_rerun or event_has_text",
    "|| '0'": "after_nested_budgets",
    "budget like": "is_nested_budget",
    "budget, '/'": "parent_budget or budget_path",
    "'needs ": "is_pending_in_inbox",
}


def sql_in(*patterns: str) -> dict[str, str]:
    """Return the SQL of the matching files, without comments, by path."""
    return {
        str(path.relative_to(PACKAGE)): re.sub("--.*", "", path.read_text(encoding="utf-8"))
        for pattern in patterns
        for path in PACKAGE.rglob(pattern)
    }


@pytest.mark.parametrize(("mark", "fragments"), ENCODINGS.items())
def test_no_statement_spells_out_an_encoding(mark, fragments):
    found = [path for path, sql in sql_in("statements*.sql", "locks_*.sql").items() if mark in sql]

    assert found == [], f"use the fragment {fragments}"


def test_every_fragment_is_defined_and_used():
    sources = [path.read_text(encoding="utf-8") for path in PACKAGE.rglob("fragments.sql")]
    defined = set(re.findall(r"-- name: (\w+)", "".join(sources)))

    assert set(re.findall(r"\{([a-z_]+)[(}]", "".join(sql_in("*.sql").values()))) == defined


@pytest.mark.parametrize(
    ("dialect", "expected"),
    [
        (dialects.SQLITE, """select instr(coalesce(?1, ''), '"~ *') > 0, b || '0', '{}'"""),
        (dialects.POSTGRES, """select strpos(coalesce($1, ''), '"~ *') > 0, b || '0', '{}'"""),
    ],
)
def test_any_package_includes_nested_fragments_with_arguments(dialect, expected, tmp_path):
    sql = "select {has_recipient(coalesce(:uses, ''))}, {after_nested_budgets(b)}, '{}'"
    (tmp_path / "statements.sql").write_text(f"-- name: query\n{sql};\n")

    assert catalogue.load(["."], dialect, tmp_path)["query"].text == expected
