"""A landing lists the tests that it changes, removes or skips, however it has landed."""

from __future__ import annotations

from collections.abc import Callable
from unittest import mock

import pytest

from tessera.landing.gates import excerpts
from tessera.landing.gates.excerpts import CHANGES, CONFIGURES, REMOVES, SKIPS
from tessera.landing.merging.merge_queue import MergeQueue
from tessera.repository.git.command import GitKilled
from tests.landing.gate_edits import GO, JAVA, JS, KEY, PY, RUBY, RUST, TOKEN
from tests.landing.gate_excerpts import read
from tests.landing.gate_questions import answer
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.repository.forges.team import Team
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.landings import finish, land, outcome
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly


UPDATE = "sed -i s/3/4/ test_a.py"
UPDATED = {
    "reason": CHANGES,
    "place": "test_a.py (test_add)",
    "lines": "-    assert add(1, 2) == 3\n+    assert add(1, 2) == 4",
}


def test_what_is_worth_reading(project: Project) -> None:
    listed = {
        "test_a.py": (SKIPS, "+@pytest.mark.xfail", f"«¦@pytest.mark.xfail\n{PY}»"),
        "a.test.js": (SKIPS, "+xit(", f"«¦x{JS}»"),
        "a_test.go": (SKIPS, "t.Skip()", "«¦func TestB(t *testing.T) {\n\tt.Skip()\n}»"),
        "a.rs": (SKIPS, "+#[ignore]", f"«¦#[ignore]\n{RUST}»"),
        "ATest.java": (SKIPS, "@Disabled", f"«¦  @Disabled\n{JAVA}»"),
        "ATests.cs": (SKIPS, "Skip =", '«¦[Fact(Skip = "later")]»'),
        "test_gone.py": (REMOVES, "-    run()", "«def test_gone():\n    run()¦»"),
        "a_spec.rb": (CHANGES, "eq 4", RUBY.replace("3", "«3¦4»")),
        "b_test.go": (CHANGES, "// equal", GO.replace("equal", "a()\n\t«¦// »equal")),
        "b.test.js": (CHANGES, "+vi.mock", "import a from 'a'\n«¦import b from 'b'\nvi.mock('a')»"),
        "test_long.py": (CHANGES, "== 4", f"def test_long():\n    assert f('{'a' * 500}') == «3¦4»"),
        "a.snap": (CHANGES, "+b", "a«¦\nb»"),
        "pytest.ini": (CONFIGURES, "-k a", "«¦addopts = -k a»"),
    }
    unlisted = {
        "test_b.py": "«¦import os\n»def test_b():\n    assert b«¦\n    assert c»",
        "test_c.py": "def test_c():\n    assert c«¦  # why\n\ndef g(): pass\n\ndef test_d():\n    d()»",
        "test_e.py": "from a import e«¦, f»\ndef test_e():\n    assert e«¦\n    assert f»",
        "c.test.js": "const a = 1\n«¦describe('c', () => {\n  it('c', () => c())\n})»",
        "specs/tasks.md": "- [« ¦x»] Add",
        "a.py": "assert «1¦2»",
    }

    found = read(project, {path: text for path, (*_, text) in listed.items()} | unlisted)

    assert {each.place.split()[0]: each.reason for each in found} == {p: listed[p][0] for p in listed}
    for each in found:
        assert listed[each.place.split()[0]][1] in each.lines


def test_excerpts_are_bounded_redacted_and_printable(project: Project) -> None:
    files = {f"z{n}.snap": "«old¦new»\n".join(map(str, range(100))) for n in range(30)}
    files["a.snap"] = KEY.format(f"{'aB3d' * 16}\n«{'cD4e' * 16}¦{'eF5g' * 16}»")
    files["b.snap"] = f"«a¦\x1b[2J {TOKEN}»"

    *found, rest = read(project, files)

    assert rest.place.startswith("12 more: see git diff")
    assert all(each.lines.count("\n") <= excerpts.LINES_MAX for each in found)
    assert not any(text in each.lines for each in found for text in (TOKEN, "eF5g", "\x1b"))


def test_each_branch_of_a_batch_has_its_own_lines_even_without_gates(project: Project) -> None:
    project.commit("test_a.py", PY)
    finish(project, {"a": {"test_a.py": PY.replace("3", "4")}, "b": {"b": "text"}})

    messages = land(project, check="exit 0")

    assert f"), worth reading:\n  {CHANGES}: test_a.py (test_add)\n    -    assert" in messages
    assert outcome(project, "a")["worth_reading"] == [UPDATED]
    assert "worth_reading" not in outcome(project, "b")


def test_after_an_interrupted_landing(project: Project, workers: Workers) -> None:
    project.commit("test_a.py", PY)
    workers.task("a", f"{UPDATE}; git commit -qam One; touch b; git add b; git commit -qm Two")
    with mock.patch.object(MergeQueue, "_conclude", side_effect=GitKilled("killed")):
        assert "landed:" not in workers.drain(strategy="rebase")

    workers.land(strategy="rebase")

    assert outcome(project, "a")["worth_reading"] == [UPDATED]


def test_after_a_person_has_allowed_it(project: Project, workers: Workers) -> None:
    project.commit("test_a.py", PY)
    workers.task("a", "rm test_a.py; echo JUSTIFICATION: Obsolete.")
    workers.drain(gates=True)
    answer(project, "a", "allow")

    assert f"{REMOVES}: test_a.py (test_add)\n    -def test_add" in workers.drain(gates=True)


def test_a_pull_request_that_updates_a_value_before_its_last_round(
    project: Project, make_team: Callable[..., Team]
) -> None:
    project.commit("test_a.py", PY)
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.landing["gates"] = True
    workers.task("a", UPDATE, "echo 4 > rate")
    workers.team.finish_ci(workers.reach("a", "CI")["head"]["sha"], passed=False)

    workers.team.merge(workers.reach("a", "CI", rounds=2)["number"])
    workers.run_until(lambda: project.store.task("a").state == "done")

    assert outcome(project, "a", 1)["worth_reading"] == [UPDATED]
