"""Judge edits of tests by running the check on mixtures of the target and a branch.

Why: docs/decisions/swarm.md#tests-are-judged-by-running-them
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from tessera.swarm.gates.edits import Edit, calls_in
from tessera.swarm.gates.effects import Effect
from tessera.swarm.gates.findings import Rule
from tessera.swarm.gates.inspection import INVALID_CODE, Inspection

SEPARATE_RUNS_MAX: Final = 6  # more edits than this are tried in groups


class Judgement(NamedTuple):
    """What the runs have shown about a branch's edits."""

    held: Mapping[Edit, Rule]
    demanding: Sequence[Edit] = ()  # the old code fails them, so they expect new behavior
    fails_old_tests: bool = False  # the new code does
    needs_additions: bool = False  # it also fails the edited tests, without what the branch adds to them


class Experiments:
    """The runs of the check that show what one branch's edits do."""

    def __init__(self, inspection: Inspection, tip: str, merged: str, passes: Callable[[str], bool]) -> None:
        """Compare the commits `tip` and `merged`. `passes` runs the check on a tree."""
        self._inspection = inspection
        self._tip = tip
        self._merged = merged
        self._passes = passes
        self._all = inspection.edits(tip, merged)
        self._results: dict[str, bool] = {}  # by tree
        self._effects = inspection.effects(tip, merged)
        self.edits = list(self._effects)
        self.doubtful = inspection.doubtful(tip, merged)
        self.without_additions = inspection.without_additions(tip, merged)
        self._added: list[Edit] = []  # the additions that have become doubtful

    def judge(self, repairs: Sequence[Edit] = (), *, has_passed: bool = False) -> Judgement | None:
        """Judge the doubtful edits, and then the additions. Call this only once.

        `repairs` are the edits that followed a failed check. `has_passed` is True if the branch is known to
        pass its own version of the check. Return None if it fails that, so that runs show nothing.
        """
        changes = self._judge_doubtful(repairs, has_passed=has_passed) if self.doubtful else Judgement({})
        if changes is None or not self._needs_additions():
            return changes
        self._doubt_additions()
        judgement = self._judge_doubtful((), has_passed=has_passed)
        if judgement is None:
            return None
        held = {edit: rule for edit, rule in judgement.held.items() if edit in self._added}
        fails = judgement.fails_old_tests
        return Judgement({**changes.held, **held}, changes.demanding, fails, fails)

    def _needs_additions(self) -> bool:
        """Return True if the branch fails without its additions."""
        if not self.without_additions or self._results.get(self._tree(self._merged, {})):
            return False
        without = self._undoing([]) | self.without_additions
        # A manifest may only require that a new file exists.
        blank = {edit: "\n" for edit in self.without_additions if edit.is_new_file}
        return not (self._run(self._merged, without) or (blank and self._run(self._merged, without | blank)))

    def _doubt_additions(self) -> None:
        """From now on, treat the additions as changes of the tests' logic."""
        self._added = [edit.whole for edit in self.without_additions]
        self._all = [edit.whole if edit in self.without_additions else edit for edit in self._all]
        self._effects = {e: effect for e, effect in self._effects.items() if e not in self.without_additions}
        self._effects |= dict.fromkeys(self._added, Effect.LOGIC)
        self.edits = list(self._effects)
        self.doubtful = [edit for edit in self.edits if self._effects[edit]]

    def _judge_doubtful(self, repairs: Sequence[Edit], *, has_passed: bool) -> Judgement | None:
        logic = [edit for edit in self.doubtful if Effect.LOGIC in self._effects[edit]]
        late = [edit for edit in self.doubtful if edit in repairs and self._effects[edit] is not Effect.INPUT]
        adds = self._inspection.additions(self._tip, self._merged).intersection(self.doubtful)
        # The old tests would fail after such edits, so they need no run.
        replaces_values = not (logic or adds) and any(edit.old for edit in self.doubtful)
        hides_nothing = not replaces_values and self._run(self._merged, self._cores(but=self.doubtful))
        if hides_nothing and not self._weakened_settings(late):
            return Judgement({})
        if not (has_passed or self._run(self._merged, self._undoing([]))):
            return None
        held, demanding, *_ = Judgement({}) if hides_nothing else self._explain(late)
        held = held or dict.fromkeys(self._weakened_settings(late), Rule.CHECK)
        return Judgement(held, demanding, fails_old_tests=not (hides_nothing or replaces_values))

    def _explain(self, late: Sequence[Edit]) -> Judgement:
        """Find the weakenings: edits that the new code needs, although the old code passes them too.

        The changes of logic and expected values in `late` followed a failed check, so they are held whenever
        they are needed, unless they correct the target.
        """
        adapted = self._adapted_inputs()
        edits = [edit for edit in self.doubtful if edit not in adapted]
        if not edits:
            return Judgement({})
        lenient = self._without_unread(self._lenient(edits))
        demanding = [edit for edit in edits if edit not in lenient]
        if lenient and demanding and not self._run(self._merged, self._cores(but=demanding)):
            lenient = [edit for edit in lenient if edit.test]  # the others may be helpers of demanding tests
        corrections = self._corrections(lenient)
        weakened = [edit for edit in lenient if edit not in corrections]
        late = [edit for edit in late if edit not in corrections]
        for suspects, rule in ((weakened, Rule.WEAKENED), (late, Rule.EXPECTATION)):
            if suspects and self._needs(suspects):
                return Judgement(dict.fromkeys(suspects, rule), demanding)
        return Judgement({}, demanding)

    def _adapted_inputs(self) -> list[Edit]:
        """Return the edits that only change inputs, if other tests show that the same code has new behavior.

        Without such a test, a new input may just avoid a bug.
        """
        inputs = [edit for edit in self.doubtful if self._effects[edit] is Effect.INPUT]
        others = (e for e in self._all if not e.is_product and (e not in inputs or e.new != e.core))
        tested = {name for edit in others for name in calls_in(edit.new)}
        if tested.isdisjoint(self._inspection.names(self._tip, self._merged).declared):
            inputs = [edit for edit in inputs if tested & calls_in(edit.old) or (tested and not edit.test)]
        tests = {edit: edit.new for edit in self._all if not edit.is_product}
        return inputs if inputs and not self._run(self._tip, tests) else []

    def _lenient(self, edits: list[Edit]) -> list[Edit]:
        """Return those of `edits` that the old code passes."""
        if self._run(self._tip, self._cores()):
            return edits
        # A removed test may have moved, and the old code cannot return two exact values for one input.
        unknown = [e for e in edits if not e.is_removal and self._effects[e] is not Effect.EXPECTED]
        passed = (group for group in _groups(unknown) if self._run(self._tip, {e: e.core for e in group}))
        return [edit for group in passed for edit in group]

    def _without_unread(self, lenient: list[Edit]) -> list[Edit]:
        """Leave out the new files if the old code passes only because its check never reads them."""
        invalid = {edit: INVALID_CODE for edit in lenient if edit.is_new_file and edit in self._added}
        if invalid and self._run(self._tip, {edit: edit.core for edit in lenient} | invalid):
            return [edit for edit in lenient if edit not in invalid]
        return lenient

    def _corrections(self, lenient: Sequence[Edit]) -> list[Edit]:
        """Return the edits of values without which the target fails its own check."""
        values = [edit for edit in lenient if Effect.LOGIC not in self._effects[edit]]
        if not values or self._run(self._tip, {}):
            return []
        needed = (group for group in _groups(values) if not self._run(self._tip, self._cores(but=group)))
        return [edit for group in needed for edit in group]

    def _needs(self, edits: Sequence[Edit]) -> bool:
        """Return True if the branch fails without `edits`, both without and with its new tests.

        New tests may be needed for coverage. If there are none, the second run rules out a flaky failure.
        """
        if self._run(self._merged, self._cores(but=edits)):
            return False
        return not self._passes(self._tree(self._merged, self._undoing(edits)))

    def _weakened_settings(self, late: Sequence[Edit]) -> list[Edit]:
        """Return the edits of settings that made a failed check pass, or that make it ignore the tests."""
        settings = [edit for edit in self.edits if edit.is_setting]
        repairs = [edit for edit in settings if edit in late]
        if repairs and not self._run(self._merged, self._undoing(repairs)):
            return repairs
        return settings if settings and self._ignores_tests() else []

    def _ignores_tests(self) -> bool:
        """Return True if the branch's check, unlike the target's, passes when every test file is invalid."""
        invalid = self._inspection.with_invalid_tests
        return self._result(invalid(self._merged)) and not self._result(invalid(self._tip))

    def _cores(self, but: Sequence[Edit] = ()) -> dict[Edit, str]:
        """Choose the edits of existing tests, except for `but`, and no new tests."""
        return {edit: edit.core for edit in self.edits if edit not in but}

    def _undoing(self, edits: Sequence[Edit]) -> dict[Edit, str]:
        """Choose the whole branch, except for `edits`."""
        return {edit: edit.new for edit in self._all} | {edit: edit.old for edit in edits}

    def _run(self, code: str, chosen: Mapping[Edit, str]) -> bool:
        return self._result(self._tree(code, chosen))

    def _result(self, tree: str) -> bool:
        if tree not in self._results:
            self._results[tree] = self._passes(tree)
        return self._results[tree]

    def _tree(self, code: str, chosen: Mapping[Edit, str]) -> str:
        """Return a tree with the product code of `code`, the target's tests, and `chosen` edits."""
        product = {edit: edit.new for edit in self._all if edit.is_product and code == self._merged}
        texts = self._inspection.texts_with(self._tip, self._merged, {**product, **chosen})
        return self._inspection.tree_with(code, texts, (self._tip, self._merged))


def _groups(edits: list[Edit]) -> list[list[Edit]]:
    return [edits[start::SEPARATE_RUNS_MAX] for start in range(min(len(edits), SEPARATE_RUNS_MAX))]
