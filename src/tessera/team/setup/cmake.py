"""Detect CMake projects, whose check configures, builds and runs CTest."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from tessera.team.setup.ci import Job, build_options
from tessera.team.setup.toolchain import Directory, Toolchain

_CMAKE_MANIFEST: Final = "CMakeLists.txt"
_CMAKE_BUILD: Final = "cmake-build"
_MACHINE_SPECIFIC_OPTION: Final = re.compile(
    r"CMAKE_(?!\w+_STANDARD$)|VCPKG_"
)  # such as the compiler that CI has
_TEST_OPTION: Final = re.compile(r"([^_]+_)?(\w*(BUILD|ENABLE|WITH)_?)?(UNIT_?)?TEST(S|ING)?", re.I)


def cmake(root: Directory, jobs: Sequence[Job]) -> Toolchain | None:
    """Return the CMake toolchain, or None if there is no `CMakeLists.txt`.

    The check turns on the options that build tests, and sets those that all of CI's test builds share.
    """
    if _CMAKE_MANIFEST not in root.files:
        return None
    text = re.sub("#.*", "", root.text(_CMAKE_MANIFEST))
    commands = " ".join(step.command for job in jobs for step in job.steps)
    switches = re.findall(r"option\s*\(\s*(\w+)", text, re.I)
    switches += re.findall(r"-D ?(\w+)(?::BOOL)?=(?i:ON|1|TRUE|YES)\b", commands)
    values = build_options(jobs, r"\bcmake\b.* -D|^cmake (?!--|-E)[^$]*$") | {
        name: "ON"
        for name in switches
        if _TEST_OPTION.fullmatch(name) and not re.search("(?i)(^|_)(NO|DISABLE|SKIP|FUZZ)_", name)
    }
    options = [
        f" -D{name}={value}"
        for name, value in sorted(values.items())
        if not _MACHINE_SPECIFIC_OPTION.match(name)
    ]
    has_tests = re.search(r"enable_testing\s*\(|include\s*\(\s*CTest\b", text, re.I)
    return Toolchain(
        name="CMake",
        program="cmake",
        manifest=_CMAKE_MANIFEST,
        setup=(f"mkdir -p {_CMAKE_BUILD}", f"echo '*' > {_CMAKE_BUILD}/.gitignore"),
        check=(
            f"cmake -S . -B {_CMAKE_BUILD}{''.join(options)}",
            f"cmake --build {_CMAKE_BUILD} --parallel 4",
            *([f"ctest --test-dir {_CMAKE_BUILD} --output-on-failure --no-tests=error"] if has_tests else []),
        ),
        test_commands=("ctest", "cmake --build"),
        gaps=()
        if has_tests
        else (f"any tests: {_CMAKE_MANIFEST} does not enable CTest, so the check only builds",),
    )
