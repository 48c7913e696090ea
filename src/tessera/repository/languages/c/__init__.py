"""C and C++, with CMake or Meson."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from tessera.repository.languages.c import results
from tessera.repository.languages.check_run import CheckRun
from tessera.repository.languages.jobs import Job, build_options
from tessera.repository.languages.language import CI, Language, Report
from tessera.repository.languages.syntax import SLASHES, WHOLE, Syntax
from tessera.repository.languages.toolchain import Directory, Toolchain
from tessera.repository.runners.wrappers import Wrapper

_CMAKE_MANIFEST: Final = "CMakeLists.txt"
_CMAKE_BUILD: Final = "cmake-build"
# Options that describe the CI machine, such as its compiler.
_MACHINE_SPECIFIC_OPTION: Final = re.compile(r"CMAKE_(?!\w+_STANDARD$)|VCPKG_")
_TEST_OPTION: Final = re.compile(r"([^_]+_)?(\w*(BUILD|ENABLE|WITH)_?)?(UNIT_?)?TEST(S|ING)?", re.I)
_ENABLES_CTEST: Final = re.compile(r"(?im)^[^#\n]*(enable_testing\s*\(|include\s*\(\s*CTest\b)")
_CHECK_TARGET: Final = re.compile(r"(?im)^\s*add_custom_target\s*\(\s*check[\s)]")
_TEST_SOURCE: Final = re.compile(r"(?i)(^|[/_.-])(unit)?tests?([/_.-].*)?\.(c|cc|cpp|cxx)$")
_VENDORED: Final = re.compile(r"(?i)(^|/)(_?vendor(ed)?|(third|3rd).?party|extern(al)?|deps|subprojects)/")
_CACHES: Final = {"CCACHE_DIR": "ccache"}
# In their other modes, these caches miss a new header that hides an old one, or trust modification times.
_BY_CONTENT: Final = {
    "ccache": {"CCACHE_NODIRECT": "1", "CCACHE_NODEPEND": "1", "CCACHE_SLOPPINESS": ""},
    "sccache": {"SCCACHE_DIRECT": "false"},
}
_LAUNCHERS: Final = ("CMAKE_C_COMPILER_LAUNCHER", "CMAKE_CXX_COMPILER_LAUNCHER")  # Meson finds ccache itself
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
    found = list(filter(None, (_cmake(directory, jobs), _meson(directory, jobs))))
    toolchain = max(found, key=lambda each: each.has_tests, default=None)
    if toolchain is None or toolchain.has_tests:
        return toolchain
    if any(_TEST_SOURCE.search(name) and not _VENDORED.search(name) for name in directory.files):
        return replace(toolchain, check=(), gaps=(f"the tests: {toolchain.manifest} does not run them",))
    return replace(toolchain, gaps=("any tests: there are none, so the check only builds",))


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
        check=(
            "meson compile -C meson-build",
            *(["meson test -C meson-build --print-errorlogs"] * has_tests),
        ),
        downloads=_CACHES,
        has_tests=has_tests,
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
    tests = _cmake_tests(root)
    return Toolchain(
        name="CMake",
        program="cmake",
        manifest=_CMAKE_MANIFEST,
        setup=(f"mkdir -p {_CMAKE_BUILD}", f"echo '*' > {_CMAKE_BUILD}/.gitignore"),
        check=(
            f"cmake -S . -B {_CMAKE_BUILD}{''.join(options)}",
            f"cmake --build {_CMAKE_BUILD} --parallel 4",
            *filter(None, [tests]),
        ),
        test_commands=("ctest", "cmake --build"),
        downloads=_CACHES,
        has_tests=bool(tests),
    )


def _cmake_tests(root: Directory) -> str | None:
    """Return the command that runs a CMake project's tests, or None if none is known."""
    names = (name for name in root.files if name.endswith((_CMAKE_MANIFEST, ".cmake")))
    texts = {name: root.text(name) for name in sorted(names) if not _VENDORED.search(name)}
    enabling = [name for name, text in texts.items() if _ENABLES_CTEST.search(text)]
    if enabling:  # CTest finds only the tests below the directory that has enabled it
        directories = [posixpath.dirname(name) if name.endswith(_CMAKE_MANIFEST) else "" for name in enabling]
        build = posixpath.join(_CMAKE_BUILD, min(directories, key=len)).rstrip("/")
        return f"ctest --test-dir {shlex.quote(build)} --output-on-failure --no-tests=error"
    has_target = any(map(_CHECK_TARGET.search, texts.values()))
    return f"cmake --build {_CMAKE_BUILD} --target check" if has_target else None


def _isolate(run: CheckRun) -> dict[str, str]:
    """Compile through ccache, if it is installed and has a shared directory."""
    variables: dict[str, str] = {}
    for program in filter(run.has_program, _BY_CONTENT):
        variables |= _BY_CONTENT[program]
    if "CCACHE_DIR" in run.env and run.has_program("ccache"):
        variables |= {name: run.env.get(name, "ccache") for name in _LAUNCHERS}
    return variables


def _in_build(path: str) -> list[str]:
    return [path, f"*/{path}", f"*/*/{path}"]


LANGUAGE: Final = Language(
    name="C",
    manifests=r"CMakeLists\.txt|meson\.build",
    sources=r"\.(c|cc|cpp|cxx|h|hh|hpp|hxx)$",
    programs="cmake|ctest|meson|ninja",
    detect=_detect,
    only_builds=r"cmake (?!.*(--target|--workflow| -[tPE] ))|meson (setup|compile)",
    ci=CI(
        spellings=[
            (r"^ctest\b.*|^cmake --build .*--target test$", "ctest"),
            (r"^(meson|ninja) (.* )?test\b.*", "meson test"),
        ],
        follow=_follow,
    ),
    is_auxiliary=True,
    isolate=_isolate,
    wrappers={"ctest": Wrapper(results.ctest), "meson": Wrapper(results.meson, ("test",))},
    reports=[
        Report([_CMAKE_MANIFEST], _in_build(results.CTEST_LOG), results.parse_ctest_log),
        Report(["meson.build"], _in_build("meson-logs/testlog.json"), results.parse_meson_log),
    ],
    syntaxes=[_SOURCE_SYNTAX, _CMAKE_SYNTAX],
    settings={
        r"CMakeLists\.txt": r"(?i:\b(?:add_test|set_tests_properties) *\([^)]*)",
        r"CTestCustom\..*": WHOLE,
        r"meson\.build": r"^[ \t]*(?:test|add_test_setup) *\((?:[^()]|\([^()]*\))*",
    },
)
