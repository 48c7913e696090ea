"""Detect CMake projects, whose check configures, builds and runs CTest."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from tessera.swarm.init.toolchain import Directory, Toolchain
from tessera.swarm.init.workflows import Job

_MANIFEST: Final = "CMakeLists.txt"
_BUILD: Final = "cmake-build"
_TEST_OPTION: Final = re.compile(r"([^_]+_)?(\w*(BUILD|ENABLE|WITH)_?)?(UNIT_?)?TEST(S|ING)?", re.I)


def detect(root: Directory, jobs: Sequence[Job]) -> Toolchain | None:
    """Return the CMake toolchain, or None if there is no `CMakeLists.txt`.

    The check turns on the options that build tests, and those that CI turns on in every configuration.
    """
    if _MANIFEST not in root.files:
        return None
    text = re.sub("#.*", "", root.text(_MANIFEST))
    configurations = [
        step.command
        for job in jobs
        for step in job.steps
        if re.search(r"-D ?\w+(:\w+)?=|^cmake (?!--|-E)[^$]*$", step.command)
    ]
    options = [
        f" -D{name}=ON"
        for name in dict.fromkeys(re.findall(r"option\s*\(\s*(\w+)", text, re.I))
        if (_TEST_OPTION.fullmatch(name) and not re.search("(?i)(^|_)(NO|DISABLE|SKIP|FUZZ)_", name))
        or (
            configurations
            and all(re.search(rf"-D ?{name}(:BOOL)?=(?i:ON|1|TRUE)", line) for line in configurations)
        )
    ]
    has_tests = re.search(r"enable_testing\s*\(|include\s*\(\s*CTest\b", text, re.I)
    return Toolchain(
        name="CMake",
        program="cmake",
        manifest=_MANIFEST,
        setup=(f"mkdir -p {_BUILD}", f"echo '*' > {_BUILD}/.gitignore"),
        check=(
            f"cmake -S . -B {_BUILD}{''.join(options)}",
            f"cmake --build {_BUILD} --parallel 4",
            *([f"ctest --test-dir {_BUILD} --output-on-failure --no-tests=error"] if has_tests else []),
        ),
        test_commands=("ctest", "cmake --build"),
        gaps=()
        if has_tests
        else (f"any tests: {_MANIFEST} does not enable CTest, so the check only builds",),
    )
