"""JUnit files give the results of single tests, and one that cannot be read fails the check."""

import os

import pytest

from tessera.repository.checks.observation import Observation
from tessera.repository.checks.results import CheckResult
from tessera.repository.config import Part
from tessera.repository.runners import report_files
from tessera.repository.runners.outcomes import Status

GOOD = '<testcase name="good"/>'
BAD = '<testcase name="bad"><failure/></testcase>'


def suite(*cases, name=""):
    return f'<testsuite name="{name}">{"".join(cases)}</testsuite>'.encode()


@pytest.fixture
def check(tmp_path):
    """A function that returns the result of a command that writes some files, or runs a function for each."""

    def run(files, code=0, junit=("*.xml",)):
        observation = Observation(tmp_path, Part(".", "test"), tmp_path / "scratch", junit)
        for name, content in files.items():
            path = tmp_path / name
            path.parent.mkdir(exist_ok=True)
            if callable(content):
                content(path)
            else:
                path.write_bytes(content)
        result = CheckResult((observation.result(code, "", 600),), excused=frozenset({"bad"}))
        for name in files:
            if not (tmp_path / name).is_dir():
                (tmp_path / name).unlink()
        return result

    return run


def declared(encoding):
    return f'<?xml version="1.0" encoding="{encoding}"?>'.encode()


def oversize(path):
    path.touch()
    os.truncate(path, report_files.REPORT_BYTES_MAX + 1)


UNREADABLE = {
    "colour": (suite("<testcase name='\x1b[31m'/>"), "not valid XML"),
    "truncated": (suite(GOOD)[:-3], "not valid XML"),
    "empty": (b"", "it is empty"),
    "oversize": (oversize, "larger than 100 MB"),
    "unknown-encoding": (declared("nonesuch") + suite(GOOD), "unknown encoding: nonesuch"),
    "wrong-encoding": (declared("GBK") + suite(GOOD) + b"\xff", "cannot be decoded"),
    "nested": (b"<testsuite>" * 3_000 + b"</testsuite>" * 3_000, "nested more than"),
    "entities": (b'<!DOCTYPE a [<!ENTITY b "c">]>' + suite(GOOD), "declares XML entities"),
    "other-format": (b"<coverage/>", "its root element is <coverage>"),
    "link": (lambda path: path.symlink_to("elsewhere"), "symbolic link"),
    "pipe": (os.mkfifo, "not a regular file"),
    "directory": (os.mkdir, "not a regular file"),
}


@pytest.mark.parametrize(("content", "cause"), UNREADABLE.values(), ids=UNREADABLE)
@pytest.mark.parametrize(("other", "code"), [(suite(GOOD), 0), (suite(GOOD, BAD), 1)], ids=["green", "red"])
def test_an_unreadable_report_fails_the_check(check, content, cause, other, code):
    target = check({"a.xml": other}, code)
    assert target.failure_beyond(target) is None

    result = check({"a.xml": other, "b.xml": content}, code)

    for baseline in (target, result):
        headline = result.failure_beyond(baseline).headline
        assert "writes a test report that cannot be read (b.xml: " in headline
        assert cause in headline


def test_a_report_behind_a_link_is_named(check, tmp_path):
    (tmp_path / "real").mkdir()
    (tmp_path / "out").symlink_to("real")

    result = check({"out/a.xml": suite(GOOD)}, junit=["out/*.xml"])

    assert "out/a.xml: its path has a symbolic link" in result.failure.headline


def test_only_the_new_reports_are_read_and_each_once(check, tmp_path):
    (tmp_path / "old.xml").write_text("<broken")

    files = {"run/a.xml": suite(GOOD), "latest.xml": lambda path: path.symlink_to("run/a.xml")}
    result = check(files, junit=["**/*"])

    assert (result.failure, result.summary) == (None, "1 passed")


@pytest.mark.parametrize("encoding", ["Shift_JIS", "GBK", "UTF-16"])
def test_a_report_may_have_any_encoding(check, encoding):
    text = (declared(encoding) + suite('<testcase name="合計"/>')).decode()

    assert check({"a.xml": text.encode(encoding)}).named(Status.PASSED) == ["合計"]


@pytest.mark.parametrize(
    ("element", "status"),
    [
        ('<testcase status="run"><flakyFailure/></testcase>', Status.PASSED),
        ('<testcase status="disabled"><system-out>Disabled</system-out></testcase>', Status.SKIPPED),
        ('<testcase status="notrun" result="suppressed"/>', Status.SKIPPED),
        ('<testcase status="notrun"><skipped message="SKIP_RETURN_CODE=77"/></testcase>', Status.SKIPPED),
        ('<testcase><skipped type="todo"/><failure/></testcase>', Status.SKIPPED),
        (
            '<testcase status="notrun"><skipped message="Unable to find executable"/></testcase>',
            Status.FAILED,
        ),
        ('<testcase status="fail"/>', Status.FAILED),
        ("<testcase><error/><skipped/></testcase>", Status.FAILED),
        ('<testsuites xmlns="urn:a"><testsuite><error/></testsuite></testsuites>', Status.FAILED),
    ],
)
def test_the_status_of_a_test(check, element, status):
    assert [test.status for test in check({"a.xml": suite(element)}).tests] == [status]


def test_a_failure_excuses_no_test_of_the_same_name_in_another_suite(check):
    passes = '<testcase name="bad"/>'
    target = check({"a.xml": suite(suite(BAD, name="a").decode(), suite(passes, name="b").decode())}, 1)
    reordered = check({"a.xml": suite(passes, name="b"), "b.xml": suite(BAD, name="a")}, 1)
    swapped = check({"a.xml": suite(BAD, name="b"), "b.xml": suite(passes, name="a")}, 1)

    assert reordered.failure_beyond(target) is None
    assert swapped.failure_beyond(target).tests == ("bad",)
