"""C and C++, with CMake or Meson."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from tessera.repository.languages.jobs import Job, build_options
from tessera.repository.languages.language import CI, Language
from tessera.repository.languages.syntax import SLASHES, Syntax
from tessera.repository.languages.toolchain import Directory, Toolchain

_CMAKE_MANIFEST: Final = "CMakeLists.txt"
_CMAKE_BUILD: Final = "cmake-build"
# Options that describe the CI machine, such as its compiler.
_MACHINE_SPECIFIC_OPTION: Final = re.compile(r"CMAKE_(?!\w+_STANDARD$)|VCPKG_")
_TEST_OPTION: Final = re.compile(r"([^_]+_)?(\w*(BUILD|ENABLE|WITH)_?)?(UNIT_?)?TEST(S|ING)?", re.I)
_SOURCE_SYNTAX: Final = Syntax(
    files=r"(?i:test.*\.(c|cc|cpp|cxx))$",
    comments=rf"{SLASHES}|^# *if 0\b[\s\S]*?^# *(?:endif|else)",
    test=r"\b(?:RUN_TEST|TEST(?:_F|_P|_CASE)?|\w+_TEST_CASE|tcase_add_test|cmocka_unit_test)"
    r"\(([^)]*)"
    r"|^[ \t]+(test_\w+)\(\);",
    skip=r"\bDISABLED_",
    skip_all=r"\b(?:GTEST_SKIP|TEST_IGNORE\w*|SKIP)\(",
)
_CMAKE_SYNTAX: Final = Syntax(
    files=r"(^|/)CMakeLists\.txt$|\.cmake$",
    comments=r"#\[\[[\s\S]*?\]\]|#.*",
    test=r"(?i:\b\w*(?:add|discover)_tests? *\(\s*(?:NAME\s+)?([^\s)]+)"
    r"|\b(enable_testing|include\(CTest|add_subdirectory *\(\s*\S*test\w*)"
    r"|^[ \t]+([\w-]+)$(?=[^()]{0,5000}+\)(?:[\s\S]{0,2000}?add_test|\s*\Z)))",
    skip=r"\A[^)]*\s(?:true|echo)\b",
    skip_all=r"\b(?:DISABLED|WILL_FAIL|SKIP_RETURN_CODE|SKIP_REGULAR_EXPRESSION|\w+_TESTS_IGNORE)\b"
    r"|(?i:\bif *\((?:false|0|off)\)|\b(?:option|set) *\(\w*test.*\boff\b)",
)


def _detect(directory: Directory, jobs: Sequence[Job] = ()) -> Toolchain | None:
    return _cmake(directory, jobs) or _meson(directory, jobs)


def _follow(toolchain: Toolchain, directory: Directory, jobs: Sequence[Job]) -> Toolchain:
    configured = _detect(directory, jobs) or toolchain
    return replace(toolchain, setup=configured.setup, check=configured.check)


def _meson(directory: Directory, jobs: Sequence[Job]) -> Toolchain | None:
    """Return the directory's Meson toolchain, or None if it has no `meson.build`."""
    if "meson.build" not in directory.files:
        return None
    files = (name for name in directory.files if posixpath.basename(name) == "meson.build")
    has_tests = any(re.search(r"(?m)^\s*test\s*\(", directory.text(name)) for name in files)
    values = build_options(jobs, r"\bmeson (setup|.*-D)")
    options = "".join(f" -D{name}={value}" for name, value in values.items())
    return Toolchain(
        name="Meson",
        program="meson",
        manifest="meson.build",
        setup=(f"meson setup meson-build{options}",),  # Meson makes git ignore the directory
        check=("meson compile -C meson-build", "meson test -C meson-build --print-errorlogs"),
        gaps=() if has_tests else ("any tests: meson.build defines none, so the check only builds",),
    )


def _cmake(root: Directory, jobs: Sequence[Job]) -> Toolchain | None:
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


LANGUAGE: Final = Language(
    name="C",
    manifests=r"CMakeLists\.txt|meson\.build",
    sources=r"\.(c|cc|cpp|cxx|h|hh|hpp|hxx)$",
    programs="cmake|ctest|meson|ninja",
    detect=_detect,
    ci=CI(follow=_follow),
    is_auxiliary=True,
    syntaxes=[_SOURCE_SYNTAX, _CMAKE_SYNTAX],
)
