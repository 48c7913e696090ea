"""Select the edits of a branch that only add tests or cases."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from tessera.core.grouping import group_by
from tessera.swarm.gates.additions import data_files, source_files
from tessera.swarm.gates.additions.surroundings import Surroundings
from tessera.swarm.gates.edits import Edit, applied
from tessera.swarm.gates.findings import Change
from tessera.swarm.gates.languages import DATA_FILES, SNAPSHOTS

SEPARATE_EDITS_MAX: Final = 10  # in a file that also has other changes; each needs the file parsed again
_SOURCE_FILES: Final = r"\.(py|[cm]?[jt]sx?|go|rs|c|cc|cpp|cxx|java|kt|rb)$"


def additions_in(
    edits: Sequence[Edit],
    read: Callable[[str], str],
    search: Callable[[str], Mapping[str, str]],
) -> set[Edit]:
    """Return those of `edits` that leave every old test as it is.

    `read` returns the text of one of the target's files, and `search` those that contain a word.
    """
    files = group_by((edit for edit in edits if not edit.is_product), lambda edit: edit.path)

    def change_by(chosen: Sequence[Edit]) -> Change:
        before = read(chosen[0].path)
        return Change(chosen[0].path, before, applied(before, {edit: edit.new for edit in chosen}))

    surroundings = Surroundings(search, [change_by(each) for each in files.values()])
    found: set[Edit] = set()
    for own in files.values():
        candidates = [edit for edit in own if _may_be_addition(edit)]
        if candidates and _only_adds(change_by(own), surroundings):
            found.update(candidates)
        elif 1 < len(own) <= SEPARATE_EDITS_MAX:
            found.update(edit for edit in candidates if _only_adds(change_by([edit]), surroundings))
    return found


def _may_be_addition(edit: Edit) -> bool:
    is_example = edit.test.startswith("Example")  # Go's examples have their expected output in comments
    return edit.is_relevant and not (edit.is_setting or is_example or "__mocks__" in edit.path)


def _only_adds(change: Change, surroundings: Surroundings) -> bool:
    path = change.path
    if re.search(_SOURCE_FILES, path):
        return bool(change.before) and source_files.only_adds(change, surroundings)
    if re.search(rf"{data_files.EXCUSES}|config|settings|requirements|package\.json", path):
        return False
    if not change.before:
        return bool(re.search(f"{DATA_FILES}|{SNAPSHOTS}", path))
    is_data = re.search(data_files.FORMATS, path) and not re.search(SNAPSHOTS, path)
    return bool(is_data) and data_files.only_adds(change) and surroundings.holds_cases(path)
