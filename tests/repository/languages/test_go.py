"""The real `go test` reports each test, and continues past known failures."""

import json

import pytest

from tests.repository.languages.observed import Observed, statuses

pytestmark = pytest.mark.external

SUMS = """\
package sums
import ("os"; "strings"; "testing")
func TestGood(t *testing.T) {
    t.Log("only with -v")
    if strings.Contains(strings.Join(os.Environ(), ""), "tessera-tests") { t.Fatal("seen") }
}
func TestTable(t *testing.T) {
    t.Run("good", func(t *testing.T) {})
    t.Run("bad", func(t *testing.T) { t.Error("wrong sum") })
}
func TestLater(t *testing.T) { t.Skip() }
"""
FILES = {
    "go.mod": "module example.org/shop\ngo 1.21\n",
    "sums/sums_test.go": SUMS,
    "untested/a.go": "package untested",
    "Makefile": "test:\n\tgo test ./...\n\tgo env GOOS\n\ttouch continued\n",
}
FAILING = ["sums/sums_test.go::TestTable", "sums/sums_test.go::TestTable/bad"]


@pytest.fixture
def project(tmp_path, compiled_go):
    return Observed(tmp_path, FILES, {"GOCACHE": str(compiled_go()), "GOFLAGS": "-vet=off"})


def test_make_continues_past_known_failures_only(project):
    first = project.run("make test")
    assert statuses(first) == {
        "sums/sums_test.go::TestGood": "passed",
        "sums/sums_test.go::TestTable/good": "passed",
        "sums/sums_test.go::TestLater": "skipped",
        **dict.fromkeys(FAILING, "failed"),
    }
    assert first.code
    assert "wrong sum" in first.output
    assert "only with -v" not in first.output
    assert not (project.root / "continued").exists()

    assert project.run("make test", FAILING[:1]).code
    assert project.run("make test", FAILING).code == 0
    assert (project.root / "continued").exists()

    project.write({"untested/a.go": "package untested\nvar a int = b"})
    broken = project.run("make test", FAILING)
    assert broken.code
    assert statuses(broken)["untested"] == "failed"
    assert "undefined: b" in broken.output


@pytest.mark.parametrize("body", ['panic("no")', "os.Exit(1)"])
def test_a_crash_is_a_further_failure(project, body):
    project.write({"sums/sums_test.go": SUMS.replace("t.Skip()", body)})

    result = project.run("go test -C sums", [*FAILING, "sums/sums_test.go::TestLater"])

    assert result.code == 1
    assert statuses(result)["sums"] == statuses(result)["sums/sums_test.go::TestLater"] == "failed"


def test_the_chosen_output_is_kept(project):
    assert "only with -v" in project.run("go test -v -run Good ./sums").output
    printed = project.run("go test -json -run Good ./sums")
    assert json.loads(printed.output.splitlines()[-1])["Action"] == "pass"
    assert statuses(printed) == {"sums/sums_test.go::TestGood": "passed"}


def test_a_run_without_tests_has_not_passed(project):
    assert project.run("go test ./untested").ran_no_test
    assert project.run("go build -tags test ./...").tests is None
