"""Send a change back if another change has taken the number of a migration that it adds.

Such files merge without a conflict, but the migration tool then refuses them, or applies them in any order.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from typing import Final

from tessera.changes.names import Cause
from tessera.landing.lifecycle.outcomes import NeedsChanges
from tessera.landing.merging.candidate import Candidate
from tessera.repository.git import trees
from tessera.repository.git.command import Git

# Such as `0002_a.py`, `V1.2__a.sql`, or the directory in `20240101_a/migration.sql`.
_NUMBERED: Final = re.compile(r"([a-z]|version)?(\d+(?:[._-]\d+)*)[_.-]\D", re.IGNORECASE)
_MIGRATION: Final = re.compile(r"migrat|alembic|drizzle|flyway|liquibase|evolutions|\.sql$", re.IGNORECASE)
_PARENT: Final = re.compile(r"""^down_revision\b[^=\n]*= *["'](\w+)""", re.MULTILINE)
_Position = tuple[str, object]  # a directory, and a place in its sequence


def migration_clash(git: Git, candidate: Candidate, tip: str, merged: str) -> NeedsChanges | None:
    """Return the request to renumber, if merging `candidate` onto `tip` gives two migrations one position.

    Only migrations that the change's author has not seen count, so a deliberate duplicate goes back once.
    """
    own = dict(_added(git, tip, merged))
    if not own:
        return None
    start = git.text("merge-base", tip, candidate.work.commit, exit_codes=(0, 1))
    seen = trees.files(git, candidate.work.commit)
    others = (
        {position: path for path, position in _added(git, start, tip) if path not in seen} if start else {}
    )
    pairs = [f"- {path}, like {others[position]}" for path, position in own.items() if position in others]
    if not pairs:
        return None
    why = (
        "Another change has landed meanwhile, and these migrations now have the same number or parent:\n"
        + "\n".join(pairs)
        + "\nRenumber yours to follow it, and update whatever refers to them. Do not change the other."
    )
    return NeedsChanges(why.encode(errors="replace").decode(), Cause.CONFLICT)


def _added(git: Git, before: str, after: str) -> Iterator[tuple[str, _Position]]:
    """Yield the migrations that are new in `after`, each with its position."""
    added = (path for path, (old, _) in trees.differences(git, before, after).items() if not old)
    for path in filter(_MIGRATION.search, added):
        text = git.text("cat-file", "blob", f"{after}:{path}") if path.endswith(".py") else ""
        if parent := _PARENT.search(text):
            yield path, (posixpath.dirname(path), parent[1])
            continue
        for directory, name in map(posixpath.split, (path, posixpath.dirname(path))):
            if found := _NUMBERED.match(name):
                yield path, (directory, (found[1], *map(int, re.findall(r"\d+", found[2]))))
                break
