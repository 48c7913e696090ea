"""Real test runners report each test, however they are started, and continue past known failures."""

import json
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tessera.repository.checks.observation import Observation
from tessera.repository.checks.results import CheckResult
from tessera.repository.config import Part
from tessera.repository.runners.outcomes import Status
from tests.support.team.small_suite import MODULES

# The passing tests also assert that they cannot see an observer.
PYTHON = """\
import os, sys, unittest

class Sums(unittest.TestCase):
    def test_good(self):
        self.assertNotIn("tessera-tests", str(os.environ) + str(sys.path))

    def test_bad(self):
        self.assertEqual(1, 2)

    @unittest.skip("later")
    def test_later(self):
        pass
"""
JAVASCRIPT = """\
describe("Sums", () => {
  it("test_good", () => {
    if (JSON.stringify(process.env).includes("tessera-tests")) throw new Error("seen");
  });
  it("test_bad", () => { throw new Error("wrong"); });
  it.skip("test_later", () => {});
});
"""
NODE = f'import {{ describe, it }} from "node:test";\n{JAVASCRIPT}'
DJANGO = {
    "settings.py": "SECRET_KEY = 'none'",
    "test_other.py": "import unittest\nclass Other(unittest.TestCase): pass",
}
TOX = """\
[testenv]
skip_install = true
setenv = PYTHONPATH = {toxinidir}
commands = python -m unittest
"""
external = pytest.mark.external


def package(script):
    return {"package.json": json.dumps({"name": "app", "scripts": {"test": script}})}


def python_case(id, command, files=None, marks=()):
    return pytest.param(
        "test_sums.py", PYTHON, files or {}, command, id=id, marks=marks or pytest.mark.costly
    )


def node_case(id, script, name="sums.test.js", text=JAVASCRIPT):
    return pytest.param(name, text, package(script), "npm test", id=id, marks=external)


CASES = [
    python_case("pytest", "python -m pytest -q -q"),
    python_case("pytest-exitfirst", "pytest -x"),
    python_case("pytest-xdist", "pytest -n 2"),
    python_case("pytest-xdist-exitfirst", "pytest -n 1 -x -- test_sums.py"),
    python_case("unittest", "python -m unittest"),
    python_case("make", "make test", {"Makefile": "test:\n\tpython -m unittest discover"}),
    python_case("django", "python -m django test --settings settings", DJANGO, external),
    python_case("tox", "tox -q", {"tox.ini": TOX}, external),
    node_case("jest", "jest"),
    node_case("jest-own-options", "NODE_OPTIONS=--no-warnings jest --verbose && true"),
    node_case("jest-no-summary", "jest --reporters=github-actions"),
    node_case("vitest", "vitest run --globals"),
    node_case("vitest-own-reporter", "vitest --globals --reporter=dot"),
    node_case("mocha", "mocha --reporter dot sums.test.js"),
    node_case("mocha-parallel", "mocha --parallel --jobs 2 sums.test.js"),
    node_case("node", "node --test", "sums.test.mjs", NODE),
    node_case("node-own-reporter", "node --test --test-reporter=dot", "sums.test.mjs", NODE),
    node_case("node-forced-exit", "node --test --test-force-exit", "sums.test.mjs", NODE),
    node_case("node-directly", "node sums.test.mjs", "sums.test.mjs", NODE),
]


class Sample:
    """A project in which commands run under observation."""

    def __init__(self, directory):
        self.root = directory / "a project"
        self.scratch = directory / "scratch space"
        self.root.mkdir()
        self.scratch.mkdir()

    def write(self, files):
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)

    def run(self, command, excused=(), junit=(), **variables):
        path = os.pathsep.join([str(Path(sys.executable).parent), str(MODULES / ".bin"), os.environ["PATH"]])
        env = {"PATH": path, "HOME": str(self.scratch), "npm_config_update_notifier": "false", **variables}
        observation = Observation(self.root, Part(".", command), self.scratch, junit)
        observation.mark_environments()
        env |= observation.start(env, excused)
        done = subprocess.run(
            command,
            shell=True,
            cwd=self.root,
            env=env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
        )
        sys.stdout.write(done.stdout + done.stderr)
        self.code = done.returncode
        self.output = done.stdout + done.stderr
        part = observation.result(self.code, self.output, 600)
        self.result = CheckResult((part,), excused=frozenset(excused))
        self.tests = part.tests
        return self.tests and Counter((test.name, test.status) for test in self.tests)


@pytest.fixture
def sample(tmp_path):
    return Sample(tmp_path)


def results_of(file):
    statuses = {"good": Status.PASSED, "bad": Status.FAILED, "later": Status.SKIPPED}
    return Counter((f"{file}::Sums::test_{name}", status) for name, status in statuses.items())


@pytest.mark.parametrize(("name", "text", "files", "command"), CASES)
def test_a_runner_reports_its_tests_and_gets_past_a_known_failure(sample, name, text, files, command):
    sample.write({name: text, **files})
    bad = f"{name}::Sums::test_bad"

    assert (bad, Status.FAILED) in sample.run(command, ["another test"])
    assert sample.code

    assert sample.run(command, [bad]) == results_of(name)
    assert sample.code == 0
    assert sample.result.failure_beyond(sample.result) is None
    assert [test.name for test in sample.tests if test.is_excused] == [bad]


@external
def test_workspaces_keep_all_their_results(sample):
    sample.write({"package.json": '{"workspaces": ["a", "b"]}'})
    for name, script in (("a", "vitest run --globals"), ("b", "jest")):
        manifest = json.dumps({"name": name, "scripts": {"test": script}})
        sample.write({f"{name}/package.json": manifest, f"{name}/sums.test.js": JAVASCRIPT})

    assert sample.run("npm test --workspaces") == results_of("a/sums.test.js") + results_of("b/sums.test.js")


@pytest.mark.parametrize(
    ("name", "command"),
    [
        pytest.param("test_broken.py", "pytest", marks=pytest.mark.costly),
        pytest.param("test_broken.py", "python -m unittest", marks=pytest.mark.costly),
        pytest.param("broken.test.js", "jest", marks=external),
        pytest.param("broken.test.js", "vitest run --globals", marks=external),
        pytest.param("broken.test.js", "node --test", marks=external),
    ],
)
def test_a_file_that_cannot_be_loaded_is_a_failed_test(sample, name, command):
    sample.write({name: ")", "package.json": "{}"})

    ((failed, status),) = sample.run(command)

    assert (status, "broken" in failed) == (Status.FAILED, True)


@external
def test_a_known_failure_excuses_no_other_error(sample):
    jest = {"collectCoverage": True, "coverageThreshold": {"global": {"functions": 100}}}
    sample.write({"package.json": json.dumps({"jest": jest}), "code.js": "exports.unused = () => 1;"})
    sample.write({"sums.test.js": f'require("./code");\n{JAVASCRIPT}'})

    assert sample.run("jest", ["sums.test.js::Sums::test_bad"]) == results_of("sums.test.js")
    assert sample.result.failure_beyond(sample.result)


@external
@pytest.mark.parametrize(
    "command", ["jest --bail", "mocha --bail sums.test.js", "vitest run --globals --bail=1"]
)
def test_a_runner_that_skips_the_remaining_tests_is_not_excused(sample, command):
    sample.write({"sums.test.js": JAVASCRIPT, "package.json": "{}"})

    assert ("sums.test.js::Sums::test_bad", "failed") in sample.run(command, ["sums.test.js::Sums::test_bad"])
    assert sample.code
    assert not any(test.is_excused for test in sample.tests)


@pytest.mark.costly
@pytest.mark.parametrize("command", ["pytest test_outer.py", "python -m unittest test_outer"])
def test_a_runner_that_a_test_starts_is_not_observed(sample, command):
    outer = """\
import os, subprocess, sys, unittest
ENV = dict(os.environ)
class Outer(unittest.TestCase):
    def test(self):
        assert subprocess.run([sys.executable, "-m", "unittest", "inner"], env=ENV).returncode
        assert not unittest.main("inner", argv=["inner"], exit=False).result.wasSuccessful()
"""
    sample.write({"test_outer.py": outer, "inner.py": PYTHON})

    assert sample.run(command) == {("test_outer.py::Outer::test", Status.PASSED): 1}


def test_the_project_keeps_its_own_sitecustomize_and_path(sample):
    test = """\
import os, sitecustomize, unittest
class Own(unittest.TestCase):
    def test(self):
        assert (sitecustomize.MINE, os.environ["PYTHONPATH"]) == (1, "own")
"""
    sample.write({"own/sitecustomize.py": "MINE = 1", "test_own.py": test})

    assert sample.run("python -m unittest", PYTHONPATH="own") == {("test_own.py::Own::test", "passed"): 1}


@pytest.mark.costly
def test_a_command_may_replace_pythonpath_in_a_virtual_environment(sample):
    sample.write({"test_sums.py": PYTHON})
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", sample.root / ".venv"], check=True)

    assert sample.run("PYTHONPATH=src .venv/bin/python -m unittest") == results_of("test_sums.py")


def test_each_failing_subtest_counts(sample):
    test = """\
import unittest
class Rows(unittest.TestCase):
    def test(self):
        for row in range(3):
            with self.subTest(row=row):
                assert row == 1
"""
    sample.write({"test_rows.py": test})

    found = sample.run("python -m unittest", ["test_rows.py::Rows::test (row=0)"])

    assert [name for name, _ in found] == [f"test_rows.py::Rows::test (row={row})" for row in (0, 2)]
    assert sample.code


def test_other_programs_give_no_results(sample):
    assert sample.run("python -c 'import unittest.mock' && pytest --version") is None
    assert sample.code == 0


@external
def test_node_22_gives_a_tests_programs_no_warning_about_the_proxy(sample):
    test = 'it("is quiet", () => require("assert").equal(process.env.NODE_USE_ENV_PROXY, undefined));'
    version = 'Object.defineProperty(process.versions, "node", { value: "22.22.0" });'
    sample.write({"quiet.test.js": test, "version.js": version})

    assert sample.run("mocha --require ./version.js quiet.test.js", NODE_USE_ENV_PROXY="1")
    assert sample.code == 0


@pytest.mark.costly
def test_a_method_named_test_case_changes_no_name(sample):
    sample.write({"test_a.py": "import unittest\nclass A(unittest.TestCase):\n    def test_case(self): pass"})

    assert list(sample.run("python -m unittest")) == [("test_a.py::A::test_case", Status.PASSED)]


@pytest.mark.costly
def test_an_observed_test_hides_no_reported_failure_of_the_same_name(sample):
    report = '<testsuite><testcase classname="browser" name="test_good"><failure/></testcase></testsuite>'
    sample.write({"test_sums.py": PYTHON, "report": report})

    results = sample.run("python -m unittest; cp report report.xml", junit=["*.xml"])

    assert ("browser::test_good", Status.FAILED) in results


def test_a_known_failure_hides_no_reported_failure_of_the_same_name(sample):
    report = '<testsuite><testcase classname="browser" name="test_bad"><failure/></testcase></testsuite>'
    sample.write({"test_sums.py": PYTHON, "report": report})

    results = sample.run("python -m unittest; cp report a.xml", ["test_sums.py::Sums::test_bad"], ["*.xml"])

    assert ("browser::test_bad", Status.FAILED) in results


@pytest.mark.costly
@pytest.mark.parametrize("excused", [[], ["test_sums.py::Sums::test_bad"]])
def test_a_runner_that_also_writes_a_report_counts_once(sample, excused):
    sample.write({"test_sums.py": PYTHON})

    assert sample.run("pytest --junitxml=a.xml", excused, ["*.xml"]) == results_of("test_sums.py")


@external
def test_a_report_may_join_a_tests_title_with_its_suites(sample):
    sample.write({"sums.test.js": JAVASCRIPT})

    found = sample.run("vitest run --globals --reporter=junit --outputFile=a.xml", junit=["*.xml"])

    assert found == results_of("sums.test.js")


# In each of these, the case that the file `broken` names fails. The first and the second have one name.
PYTEST_SUBTESTS = """\
def test_other(): pass
def test_stops(subtests):
    for stop in ("cove", "reef"):
        with subtests.test(DESCRIPTION):
            assert stop != open("broken").read()
"""
UNITTEST_SUBTESTS = """\
import unittest
class Stops(unittest.TestCase):
    def test_other(self): pass
    def test_stops(self):
        for stop in ("cove", "reef"):
            with self.subTest(DESCRIPTION):
                assert stop not in open("broken").read()
"""
TWINS = """\
it("other", () => {});
for (const stop of ["cove", "reef"]) {
  it("stops", () => { if (stop === require("fs").readFileSync("broken", "utf8")) throw Error(stop); });
}
"""


def subtest_case(id, command, text, description):
    text = text.replace("DESCRIPTION", description)
    return pytest.param(command, "test_stops.py", text, id=id, marks=pytest.mark.costly)


@pytest.mark.parametrize(
    ("command", "name", "text"),
    [
        subtest_case("pytest", "pytest -x", PYTEST_SUBTESTS, "stop=stop"),
        subtest_case("pytest-xdist-alike", "pytest -n 1", PYTEST_SUBTESTS, "stop=object()"),
        subtest_case("pytest-unittest", "pytest", UNITTEST_SUBTESTS, "stop=stop"),
        subtest_case("unittest-alike", "python -m unittest", UNITTEST_SUBTESTS, "stop=object()"),
        pytest.param("jest", "a.test.js", TWINS, id="jest", marks=external),
        pytest.param("vitest run --globals", "a.test.js", TWINS, id="vitest", marks=external),
        pytest.param("mocha a.test.js", "a.test.js", TWINS, id="mocha", marks=external),
        pytest.param(
            "node --test", "a.test.js", f'const it = require("node:test");{TWINS}', id="node", marks=external
        ),
    ],
)
def test_a_failure_excuses_no_other_case_of_the_same_name(sample, command, name, text):
    sample.write({name: text, "package.json": "{}", "broken": "cove"})
    sample.run(command)
    target = sample.result
    known = target.named(Status.FAILED)

    sample.run(command, known)
    assert sample.result.failure_beyond(target) is None

    sample.write({"broken": "reef"})
    sample.run(command, known)
    failure = sample.result.failure_beyond(target)
    assert (len(failure.tests), failure.known_count) == (1, 0)
    assert "reef" in failure.describe("the branch") or "#2" in failure.tests[0]


def test_failfast_runs_the_subtests_after_a_known_failure(sample):
    sample.write({"test_a.py": UNITTEST_SUBTESTS.replace("DESCRIPTION", "stop"), "broken": "cove reef"})

    found = sample.run("python -m unittest --failfast", ["test_a.py::Stops::test_stops [cove]"])

    assert ("test_a.py::Stops::test_stops [reef]", Status.FAILED) in found
    assert sample.code


def test_a_test_with_a_skipped_subtest_passes(sample):
    test = """\
import unittest
class Rows(unittest.TestCase):
    def test(self):
        for row in range(3):
            with self.subTest(row=row):
                if row == 1:
                    self.skipTest("later")
"""
    sample.write({"test_rows.py": test})

    sample.run("python -m unittest")

    assert (sample.result.failure, sample.result.summary) == (None, "1 passed, 1 skipped")


@pytest.mark.parametrize("command", ["python -m unittest", pytest.param("pytest", marks=pytest.mark.costly)])
def test_an_excused_failure_keeps_its_error(sample, command):
    sample.write({"test_a.py": "import missing_package"})
    ((name, _),) = sample.run(command)

    sample.run(command, [name])

    output = sample.result.failure.output
    assert "No module named 'missing_package'" in output
    assert "expected failures" not in output


# Each of these makes a runner fail after a failed test, whatever the observer tells it.
STRICT_PYTEST = """\
def pytest_runtest_makereport(item, call):
    if call.excinfo and call.excinfo.errisinstance(AssertionError):
        item.session.shouldstop = "a test has failed"
"""
STRICT_MOCHA = """\
const { default: Mocha = require("mocha") } = require("mocha");
const runner = new Mocha().addFile("a.test.js").run(() => process.exit(runner.stats.failures));
"""


@pytest.mark.parametrize(
    ("command", "name", "text", "extra"),
    [
        pytest.param(
            "pytest",
            "test_a.py",
            f"def test_first(): pass\n{PYTHON}",
            {"conftest.py": STRICT_PYTEST},
            marks=pytest.mark.costly,
        ),
        pytest.param("node run.js", "a.test.js", JAVASCRIPT, {"run.js": STRICT_MOCHA}, marks=external),
    ],
    ids=["pytest", "mocha"],
)
def test_a_runner_that_ignores_an_excuse_must_do_so_on_the_target_too(sample, command, name, text, extra):
    sample.write({name: text, **extra})
    sample.run(command, NODE_PATH=str(MODULES))
    without_excuses = sample.result

    sample.run(command, without_excuses.named(Status.FAILED), NODE_PATH=str(MODULES))

    assert sample.code
    assert not any(test.is_excused for test in sample.tests)
    assert sample.result.failure_beyond(sample.result) is None
    assert sample.result.failure_beyond(without_excuses)


@pytest.mark.parametrize(
    ("command", "cause"),
    [
        ("STOP=1 python -m unittest", "in the middle"),
        ("EXIT=1 python -m pytest test_a.py", "in the middle"),
        ("python -m unittest; for f in RESULTS/*; do : > $f; done", "in the middle"),
        ("python -m unittest; for f in RESULTS/*; do printf '{\"te' >> $f; done", "it is damaged"),
        ("python -m unittest; mv RESULTS away; ln -s away RESULTS", "symbolic link"),
        pytest.param("mocha a.test.js", "in the middle", marks=external),
    ],
)
def test_incomplete_results_of_an_observer_fail(sample, command, cause):
    test = """\
import os, unittest
class A(unittest.TestCase):
    def test_a(self): pass
    def test_b(self): "STOP" in os.environ and os._exit(0)
def test_c(): "EXIT" in os.environ and __import__("pytest").exit("enough", returncode=0)
"""
    sample.write({"test_a.py": test, "a.test.js": 'it("a", () => {}); it("b", () => process.exit(0));'})

    sample.run("IFS=; " + command.replace("RESULTS", '"../scratch space/tessera-tests/results"'))

    assert sample.code == 0
    headline = sample.result.failure_beyond(sample.result).headline
    assert "cannot be read (tessera-tests/results" in headline
    assert cause in headline
