"""The result of a single test, in any language."""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct


class Status(StrEnum):
    """How a test has ended. An expected failure counts as skipped."""

    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "skipped"


class Test(Struct, frozen=True):
    """The result of one test. Several tests can have the same name."""

    name: str  # such as `tests/test_tax.py::Rates::test_zero`
    status: Status
    file: str = ""  # relative to the repository's root, or the runner's directory if it names no file
    is_excused: bool = False  # it was known to fail, so its runner continued as if it had not
    group: str = ""  # its tox environment, Jest project or JUnit suite
    number: int = 0  # of the earlier tests with this name and group in the same run of its runner
    subtest: str = ""  # which of its subtests has failed, if the name does not say
    error: str = ""  # if the end of its runner's output may lack it

    @property
    def identity(self) -> tuple[str, str, int]:
        """What a retry of this test has in common with it, unlike another test of the same name."""
        return self.name, self.group, self.number

    @property
    def label(self) -> str:
        """Its name, with the subtest."""
        return f"{self.name} {self.subtest}" if self.subtest else self.name
