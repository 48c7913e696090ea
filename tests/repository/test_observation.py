"""Real test runners report each test, however they are started, and continue past known failures."""

import json
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tessera.repository.checks.observation import Observation
from tessera.repository.checks.results import Status
from tessera.repository.config import Part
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
    python_case("unittest", "python -m unittest"),
    python_case("make", "make test", {"Makefile": "test:\n\tpython -m unittest discover"}),
    python_case("django", "python -m django test --settings settings", DJANGO, external),
    python_case("tox", "tox -q", {"tox.ini": TOX}, external),
    node_case("jest", "jest"),
    node_case("jest-own-options", "NODE_OPTIONS=--no-warnings jest --verbose && true"),
    node_case("vitest", "vitest run --globals"),
    node_case("vitest-own-reporter", "vitest --globals --reporter=dot"),
    node_case("mocha", "mocha --reporter dot sums.test.js"),
    node_case("mocha-parallel", "mocha --parallel --jobs 2 sums.test.js"),
    node_case("node", "node --test", "sums.test.mjs", NODE),
    node_case("node-own-reporter", "node --test --test-reporter=dot", "sums.test.mjs", NODE),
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
        self.tests = observation.tests()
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
    assert sample.code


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


def test_junit_files_are_read_if_this_run_has_written_them(sample):
    report = """\
<testsuites><testcase name="top"/><testsuite><testsuite>
<testcase classname="Sums" name="bad"><error/></testcase><testcase name="later"><skipped/></testcase>
</testsuite></testsuite></testsuites>"""
    sample.write({"report": report, "old.xml": report, "broken": "<testsuites"})

    found = sample.run("cp report new.xml; cp broken broken.xml", junit=["*.xml"])

    assert found == {("top", "passed"): 1, ("Sums::bad", "failed"): 1, ("later", "skipped"): 1}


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
