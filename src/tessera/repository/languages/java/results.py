"""Name the tests that Maven and Gradle report, which they know only by their classes."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import Final

from tessera.repository import untrusted_files
from tessera.repository.runners import report_files
from tessera.repository.runners.outcomes import Status, Test
from tessera.repository.runners.wrappers import Call, Outcome

SOURCE_BYTES_MAX: Final = 5_000_000
_SUFFIXES: Final = (".java", ".kt", ".groovy", ".scala")
_MANIFESTS: Final = ("pom.xml", "build.gradle", "build.gradle.kts")
_OUTPUT: Final = ("target", "build")
# What a failure outside a class's tests is called, as in its set-up.
_WHOLE_CLASS: Final = ("", "classMethod", "initializationError", "executionError")


class Module:
    """The sources of one module of a build. Its `directory` is relative to the repository's `root`."""

    def __init__(self, root: Path, directory: str) -> None:
        self._root = root
        self._directory = directory
        self._files: dict[str, str] = {}  # by class

    def test(self, class_name: str, title: str, status: Status, error: str = "", group: str = "") -> Test:
        """Return a test with a name such as `src/test/java/shop/TaxTest.java::TaxTest::rounds`."""
        outer = class_name.partition("$")[0]
        if outer not in self._files:
            self._files[outer] = self._file_of(outer)
        file = self._files[outer]
        suite = class_name.rpartition(".")[2] if file else class_name
        if file and title in (*_WHOLE_CLASS, class_name):
            return Test(file, status, file, group=group, subtest=suite, error=error)
        file = file or self._directory
        title = re.sub(r"^(\w+)\{(.*?)\}", r"\1(\2)", title).removesuffix("()")  # Surefire 2 writes braces
        return Test(f"{file}::{suite}::{title}", status, file, group=group, error=error)

    def _file_of(self, class_name: str) -> str:
        """Return the file that declares a class, or "". In Kotlin, that file can have any name."""
        package, _, name = class_name.rpartition(".")
        path = f"/{class_name.replace('.', '/')}"
        exact = next((file for file in self._by_name.get(name, ()) if f"/{_stem(file)}".endswith(path)), "")
        return exact or self._declarations.get((package, name), "")

    @cached_property
    def _by_name(self) -> dict[str, list[str]]:
        """The source files by their name without a suffix. Those of inner modules come last."""
        paths = []
        for directory, files in walk(self._root / self._directory, _OUTPUT):
            paths += [
                os.path.relpath(directory / file, self._root) for file in files if file.endswith(_SUFFIXES)
            ]
        by_name: dict[str, list[str]] = {}
        for path in sorted(paths, key=lambda path: (path.count("/"), "/main/" in path, path)):
            by_name.setdefault(os.path.basename(_stem(path)), []).append(path)
        return by_name

    @cached_property
    def _declarations(self) -> dict[tuple[str, str], str]:
        """The source files by the package and the name of each class in them."""
        declarations: dict[tuple[str, str], str] = {}
        for path in (path for paths in self._by_name.values() for path in paths):
            text = (untrusted_files.read(self._root, path, SOURCE_BYTES_MAX) or b"").decode(errors="replace")
            package = re.search(r"(?m)^package ([\w.]+)", text)
            for name in re.findall(r"(?m)^(?:[@\w]+ )*(?:class|object) (\w+)", text):
                declarations.setdefault((package[1] if package else "", name), path)
        return declarations


def _stem(path: str) -> str:
    return os.path.splitext(path)[0]


def walk(top: Path, omitted: tuple[str, ...] = ()) -> Iterator[tuple[Path, list[str]]]:
    """Yield each directory with its files, except hidden ones, and the `omitted` ones directly in `top`."""
    for directory, inner, files in os.walk(top):
        unwanted = ("node_modules", *(omitted if directory == str(top) else ()))
        inner[:] = sorted(name for name in inner if not name.startswith(".") and name not in unwanted)
        yield Path(directory), sorted(files)


def read_report(
    root: Path, path: Path, content: bytes, modules: dict[Path, Module] | None = None
) -> list[Test]:
    """Return the tests of a JUnit file at `path` in `root`. `modules` keeps what is known about sources."""
    has_manifest = (
        each for each in path.parents if any((root / each / name).exists() for name in _MANIFESTS)
    )
    directory = next(has_manifest, Path())
    module = ({} if modules is None else modules).setdefault(directory, Module(root, str(directory)))
    tests = []
    for case in report_files.parse_junit(content):
        is_class = re.fullmatch(r"[\w.$]+", case.classname)  # it may be a display name
        class_name = case.classname if is_class else path.stem.removeprefix("TEST-")
        tests.append(module.test(class_name, case.name, case.status))
    return tests


def has_known_failures(call: Call) -> bool:
    """Return True if a test that is excused could be one of Maven or Gradle."""
    files = {name.partition("::")[0] for name in call.excused}
    return any(file.endswith(_SUFFIXES) or os.path.isdir(call.root / file) for file in files)


def after_ignoring_failures(code: int, tests: list[Test], *, is_complete: bool) -> Outcome:
    """Return how a build would have ended, if it had not ignored the failures of tests.

    `is_complete` is True if `tests` is known to have everything that it has ignored.
    """
    if code or not is_complete:
        return Outcome(code or 1, tests, has_continued=True)
    has_failed = any(test.status is Status.FAILED for test in tests)
    return Outcome(int(has_failed), tests, only_tests_failed=True)
