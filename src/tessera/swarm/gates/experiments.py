"""Judge edits of tests by running the check on mixtures of the target and a branch.

Why: docs/decisions/swarm.md#tests-are-judged-by-running-them
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from tessera.swarm.gates.edits import Edit, applied
from tessera.swarm.gates.findings import Rule
from tessera.swarm.gates.inspection import Inspection

SEPARATE_RUNS_MAX: Final = 6  # more edits than this are tried in groups


class Experiments:
    """The runs of the check that show what one branch's edits do."""

    def __init__(self, inspection: Inspection, tip: str, merged: str, passes: Callable[[str], bool]) -> None:
        """Compare the commits `tip` and `merged`. `passes` runs the check on a tree."""
        self._inspection, self._tip, self._merged, self._passes = inspection, tip, merged, passes
        self._all = inspection.edits(tip, merged)
        self._results: dict[str, bool] = {}  # by tree
        self.edits = [edit for edit in self._all if edit.is_relevant]

    def judge(self, repairs: Sequence[Edit] = (), *, has_passed: bool = False) -> dict[Edit, Rule] | None:
        """Return the edits that weaken the check or expect new behavior, or None if the branch just fails.

        `repairs` are the edits that followed a failed check. `has_passed` is True if the branch is known to
        pass its own version of the check.
        """
        settings = [edit for edit in self.edits if edit.is_setting]
        late = [edit for edit in settings if edit in repairs]
        hides_nothing = self._hides_nothing()
        if hides_nothing and (not late or self._passes_without(late)):
            return dict.fromkeys(settings, Rule.CHECK) if settings and self._ignores_tests() else {}
        if not (has_passed or self._passes_without([])):
            return None
        return dict.fromkeys(late, Rule.CHECK) if hides_nothing else self._explain()

    def _hides_nothing(self) -> bool:
        """Return True if the branch's code passes the target's tests, with or without the new tests.

        New tests may be needed for coverage. If there are none, the second run rules out a flaky failure.
        """
        return self._passes(self._tree(self._merged, {})) or self._passes_without(self.edits)

    def _explain(self) -> dict[Edit, Rule]:
        """Classify the edits of a branch that passes only its own tests.

        An edit is lenient if the old code passes it too, so it demands no new behavior. Lenient edits are
        weakenings if they alone make the new code pass, or if a test that they change fails without them.
        """
        if self._run(self._tip, {edit: edit.core for edit in self.edits}):
            return dict.fromkeys(self.edits, Rule.WEAKENED)
        kept = [edit for edit in self.edits if not edit.is_removal]  # a removed test may have moved
        groups = filter(None, (kept[n::SEPARATE_RUNS_MAX] for n in range(SEPARATE_RUNS_MAX)))
        lenient = [e for group in groups if self._run(self._tip, {e: e.core for e in group}) for e in group]
        if lenient and self._run(self._merged, {edit: edit.core for edit in lenient}):
            return dict.fromkeys(lenient, Rule.WEAKENED)
        found = {edit: Rule.EXPECTATION for edit in self.edits if edit not in lenient}
        if (tests := [edit for edit in lenient if edit.test]) and not self._passes_without(tests):
            found |= dict.fromkeys(tests, Rule.WEAKENED)
        return found

    def _ignores_tests(self) -> bool:
        """Return True if the branch's check, unlike the target's, passes when every test file is invalid."""
        invalid = self._inspection.with_invalid_tests
        return self._passes(invalid(self._merged)) and not self._passes(invalid(self._tip))

    def _passes_without(self, edits: Sequence[Edit]) -> bool:
        return self._run(self._merged, {e: e.new for e in self._all} | {e: e.old for e in edits})

    def _run(self, code: str, chosen: Mapping[Edit, str]) -> bool:
        if (tree := self._tree(code, chosen)) not in self._results:
            self._results[tree] = self._passes(tree)
        return self._results[tree]

    def _tree(self, code: str, chosen: Mapping[Edit, str]) -> str:
        """Return a tree with the product code of `code`, the target's tests, and `chosen` edits."""
        product = {edit: edit.new for edit in self._all if edit.is_product and code == self._merged}
        files: dict[str, dict[Edit, str]] = {edit.path: {} for edit in self._all}
        for edit, text in {**product, **chosen}.items():
            files[edit.path][edit] = text
        texts = {path: applied(self._inspection.text(self._tip, path), files[path]) for path in files}
        return self._inspection.tree_with(code, texts, (self._tip, self._merged))
