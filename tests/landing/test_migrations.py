"""Two changes that add the same migration number do not both land as they are."""

from __future__ import annotations

import pytest

from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly


def add(path: str, text: str = "") -> str:
    return f"mkdir -p $(dirname {path}); echo \"{text}\" > {path}; echo '# {path}' >> {path}"


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("shop/migrations/0002_boats.py", "shop/migrations/0002_crews.py"),
        ("db/V1.2__boats.sql", "db/V1_2__crews.sql"),
        ("db/migrate/002_boats.rb", "db/migrate/2_crews.rb"),
        ("prisma/migrations/20240101_boats/migration.sql", "prisma/migrations/20240101_crews/migration.sql"),
        ("alembic/versions/ab_boats.py", "alembic/versions/cd_crews.py"),
    ],
)
def test_the_second_goes_back_once(project: Project, workers: Workers, first: str, second: str) -> None:
    text = "down_revision = 'a1'" if "alembic" in first else ""
    workers.task("a", add(first, text))
    workers.task("b", add(second, text), f"test -e {first}; rm {second}; touch renumbered")

    workers.drain(strategy="squash")

    assert f"- {second}, like {first}" in workers.prompts("b")[1]
    assert set(project.files()) == {"README", first, "renumbered"}


def test_a_duplicate_that_its_author_has_seen_lands(project: Project, workers: Workers) -> None:
    workers.task("a", add("db/2_boats.sql"))
    workers.task("b", add("db/2_crews.sql"), "echo 'The order does not matter.'")

    workers.drain(strategy="squash")

    assert (len(workers.prompts("b")), "db/2_crews.sql" in project.files()) == (2, True)


def test_other_numbers_do_not_clash(project: Project, workers: Workers) -> None:
    """Neither do those of other sequences, of other files, or of one migration's two directions."""
    first = ("a/migrations/2_a.py", "db/2_a.up.sql", "db/2_a.down.sql", "posts/1_a.md", "sql/v2/a.sql")
    second = ("b/migrations/2_b.py", "db/3_b.up.sql", "db/3_b.down.sql", "posts/1_b.md", "sql/v2/b.sql")
    workers.task("a", "; ".join(map(add, first)))
    workers.task("b", "; ".join(map(add, second)))

    workers.drain(strategy="squash")

    assert set(project.files()) == {"README", *first, *second}
