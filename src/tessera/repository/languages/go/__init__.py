"""Go, with modules and workspaces."""

from __future__ import annotations

import hashlib
import os
import posixpath
import re
import shlex
import shutil
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from tessera.repository.languages.check_run import CheckRun
from tessera.repository.languages.go.results import go_test
from tessera.repository.languages.jobs import Job
from tessera.repository.languages.language import CI, Hosts, Language
from tessera.repository.languages.syntax import RETURNS, SLASHES, WHOLE, Syntax
from tessera.repository.languages.toolchain import Directory, Toolchain, matches
from tessera.repository.runners.wrappers import Wrapper

QUERY_SECONDS_MAX: Final = 10
_ONLY_REPORTS: Final = r" --?(v|json|cover|count[ =]1|cover(profile|mode|pkg)[ =]\S+)(?= |$)"
_C_SOURCE: Final = re.compile(r"\.(c|cc|cpp|cxx|h|hh|hpp|hxx|inc)$")
_SYNTAX: Final = Syntax(
    files=r"(^|/)[^_./][^/]*_test\.go$",
    comments=SLASHES,
    test=r"^func (?:\(.*?\) )?((?:Test|Fuzz|Example)(?![a-z]|Main\()\w*)\(",
    skip=rf"\.Skip(?:f|Now)?\(|{RETURNS}",
    skip_all=r"^//(?:go:build| \+build).*",
)


def _detect(directory: Directory) -> Toolchain | None:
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
    has_tests = any(
        name.endswith("_test.go") for name in directory.files if not name.startswith(other_modules)
    )
    return Toolchain(
        name="Go workspace" if manifest == "go.work" else "Go",
        program="go",
        manifest=manifest,
        setup=() if "vendor/modules.txt" in directory.files else ("go mod download",),
        check=(shlex.join(["go", "test" if has_tests else "build", *packages]),),
        test_commands=("go test", "go build", "go vet"),
        downloads={"GOMODCACHE": "go-modules", "GOCACHE": "go-build"},
        registry_files=(".config/go/env",),
        has_tests=has_tests,
        gaps=() if has_tests else ("any tests: there are none, so the check only builds",),
        covers=tuple(modules),
    )


def _canonical(command: re.Match[str]) -> str:
    """Return a call of `go test` without its reports, and for all packages unless it names some."""
    options = re.sub(_ONLY_REPORTS, "", command[0].removeprefix("go test"))
    packages = [word for word in options.split() if re.match(r"\.$|\./|[\w-]+\.\w+/|\$", word)]
    if not packages:
        return f"go test ./...{options}"
    if packages in (["."], ["./"], ["./..."]):  # before the options, some of which may be the tests' own
        return "go test ./..." + re.sub(rf" {re.escape(packages[0])}(?= |$)", "", options)
    return f"go test{options}"


def _follow(toolchain: Toolchain, _: Directory, jobs: Sequence[Job]) -> Toolchain:
    adopted = _CI.adopt(toolchain, jobs)
    if toolchain.manifest == "go.work" and adopted.check != toolchain.check:
        packages = toolchain.check[0].removeprefix("go test")
        adopted = replace(adopted, check=tuple(each.replace(" ./...", packages) for each in adopted.check))
    check = adopted.check
    if any(" -race" in each for each in check) and not _has_cgo():
        check = tuple(each.replace(" -race", "") for each in check)
    return replace(adopted, check=tuple(dict.fromkeys(check)))


def _has_cgo() -> bool:
    """Return True if the user's Go can build with the race detector."""
    with suppress(OSError, subprocess.SubprocessError):
        query = [shutil.which("go") or "go", "env", "CGO_ENABLED"]
        return subprocess.check_output(query, cwd="/", timeout=QUERY_SECONDS_MAX).strip() == b"1"  # noqa: S603
    return False


def _isolate(run: CheckRun) -> dict[str, str]:
    """Return variables that become part of the keys in Go's cache.

    `GODEBUG` is in the key of every test result. It keeps out the results that an agent stores after
    `go clean -testcache`. `-count=1` in `GOFLAGS` would replace the flags of `go env -w`, and break
    Makefiles that pass `$(GOFLAGS)` to `go build`.
    """
    if "go.mod" not in run.names:
        return {}
    variables = {"GODEBUG": run.appended("GODEBUG", ",", f"tesserarun={run.run_id}")}
    sources = sorted(f"{entry} {path}" for path, entry in run.files.items() if _C_SOURCE.search(path))
    if sources:  # the key of a cgo package omits the files that it includes from other directories
        digest = hashlib.sha256(os.fsencode("\0".join(sources))).hexdigest()[:16]
        variables["CGO_CPPFLAGS"] = run.appended("CGO_CPPFLAGS", " ", f"-DTESSERA_SOURCES_{digest}")
    return variables


_CI: Final = CI(
    tests=r"go test(?!.* -(c|bench|fuzz|exec)\b)",
    partial=r"^go test (?!(.* )?\./\.\.\.( |$))| -(run|skip|short)\b",
    spellings=[(r"^gotestsum( -(?!- )\S*( \w\S*)?)*( --|$)", "go test"), (r"^go test\b.*", _canonical)],
    follow=_follow,
)
LANGUAGE: Final = Language(
    name="Go",
    manifests=r"go\.mod",
    sources=r"\.go$",
    programs="go (build|run|generate|test|vet)|gotestsum",
    detect=_detect,
    other_signs=r"go\.work",
    only_builds="go build",
    ci=_CI,
    hosts=Hosts(registries={"go.mod": ("proxy.golang.org", "sum.golang.org")}),
    isolate=_isolate,
    before_check=("go", "clean", "-testcache"),
    wrappers={"go": Wrapper(go_test, ("test",))},
    syntaxes=[_SYNTAX],
    tests_are_functions=True,
    settings={r"\.?golangci\.(ya?ml|toml|json)": WHOLE},
)
