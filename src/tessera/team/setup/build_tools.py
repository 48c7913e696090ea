"""Detect Cargo, Go, Meson, Make and CMake projects.

Each function returns a `Toolchain`: the commands that set the project up, and the *check* that tests it.
`jobs` are the project's CI jobs, from which build options are taken.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Sequence
from typing import Final

from tessera.agent_programs.record import table
from tessera.team.setup.ci import Job, build_options
from tessera.team.setup.toolchain import MAKEFILES, Directory, Toolchain, matches, strings

_RUST_TEST: Final = re.compile(r"#\[(\w+::|cfg\(|rs)?test\b|//[/!] *```")
_CMAKE_MANIFEST: Final = "CMakeLists.txt"
_CMAKE_BUILD: Final = "cmake-build"
# Options that describe the CI machine, such as its compiler.
_MACHINE_SPECIFIC_OPTION: Final = re.compile(r"CMAKE_(?!\w+_STANDARD$)|VCPKG_")
_TEST_OPTION: Final = re.compile(r"([^_]+_)?(\w*(BUILD|ENABLE|WITH)_?)?(UNIT_?)?TEST(S|ING)?", re.I)


def cargo(directory: Directory) -> Toolchain | None:
    """Return the directory's Rust toolchain, or None if it has no `Cargo.toml`."""
    if "Cargo.toml" not in directory.files:
        return None
    manifest = directory.toml("Cargo.toml")
    is_workspace = "workspace" in manifest
    excluded = tuple(f"{path.rstrip('/')}/" for path in strings(table(manifest, "workspace").get("exclude")))
    members = [
        path
        for path in directory.holding("Cargo.toml")
        if not f"{path}/".startswith(excluded) and "workspace" not in directory.toml(f"{path}/Cargo.toml")
    ]
    sources = (name for name in directory.files if name.endswith(".rs"))
    return Toolchain(
        name="Cargo workspace" if is_workspace else "Cargo",
        program="cargo",
        manifest="Cargo.toml",
        setup=("cargo fetch --locked" if "Cargo.lock" in directory.committed else "cargo fetch",),
        check=("cargo test --workspace" if is_workspace else "cargo test",),
        test_commands=("cargo test", "cargo build", "cargo check"),
        # Cargo compares modification times, so a shared directory could supply another worktree's build.
        env={"CARGO_TARGET_DIR": f"{directory.in_worktree}/target"},
        downloads={"CARGO_HOME": "cargo"},
        registry_files=(".cargo/config.toml",),
        language="Rust",
        has_tests=any(
            name.startswith("tests/") or _RUST_TEST.search(directory.text(name)) for name in sources
        ),
        covers=tuple(members) if is_workspace else (),
    )


def go(directory: Directory) -> Toolchain | None:
    """Return the directory's Go toolchain, or None if it has neither `go.work` nor `go.mod`."""
    manifest = directory.first("go.work", "go.mod")
    if manifest is None:
        return None
    modules = ["."]
    if manifest == "go.work":  # `./...` does not match the packages of other modules
        directives = re.findall(r"^use\s*(\([^)]*|.*)", re.sub("//.*", "", directory.text(manifest)), re.M)
        modules = re.findall(r'[^\s("]+', " ".join(directives)) or modules
    packages = ["./" + posixpath.normpath(f"{module}/...") for module in modules]
    other_modules = tuple(f"{path}/" for path in directory.holding("go.mod") if not matches(path, modules))
    return Toolchain(
        name="Go workspace" if manifest == "go.work" else "Go",
        program="go",
        manifest=manifest,
        setup=() if "vendor/modules.txt" in directory.files else ("go mod download",),
        check=(shlex.join(["go", "test", *packages]),),
        test_commands=("go test", "go build", "go vet"),
        downloads={"GOMODCACHE": "go-modules", "GOCACHE": "go-build"},
        registry_files=(".config/go/env",),
        language="Go",
        has_tests=any(
            name.endswith("_test.go") for name in directory.files if not name.startswith(other_modules)
        ),
        covers=tuple(modules),
    )


def meson(directory: Directory, jobs: Sequence[Job]) -> Toolchain | None:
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


def make(directory: Directory, target: str) -> Toolchain | None:
    """Return a toolchain whose check is `make TARGET`, or None if no Makefile has that target."""
    manifest = directory.first(*MAKEFILES)
    text = directory.text(manifest).replace("\\\n", " ") if manifest else ""
    if manifest is None or not _rule(text, target):
        return None
    targets = [target]
    recipes: list[str] = []
    for name in targets:  # the list grows with the prerequisites
        if rule := _rule(text, name):
            targets += [
                prerequisite
                for prerequisite in rule["needs"].partition("#")[0].split()
                if prerequisite not in targets
            ]
            recipes += filter(None, rule["recipe"].splitlines())
    return Toolchain("Make", "make", manifest, check=(f"make {target}",), script="\n".join(recipes))


def _rule(makefile: str, target: str) -> re.Match[str] | None:
    names = rf"^([^\s:=#]+ +)*{re.escape(target)}( +[^\s:=#]+)* *:(?!:*=)"
    return re.search(rf"{names}(?P<needs>.*)(?P<recipe>(\n+\t.*)*)", makefile, re.MULTILINE)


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
