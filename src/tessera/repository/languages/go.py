"""Go."""

from __future__ import annotations

import hashlib
import os
import posixpath
import re
import shlex
from typing import Final

from tessera.repository.languages.check_run import CheckRun
from tessera.repository.languages.language import Hosts, Language
from tessera.repository.languages.syntax import RETURNS, SLASHES, Syntax
from tessera.repository.languages.toolchain import Directory, Toolchain, matches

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
    return Toolchain(
        name="Go workspace" if manifest == "go.work" else "Go",
        program="go",
        manifest=manifest,
        setup=() if "vendor/modules.txt" in directory.files else ("go mod download",),
        check=(shlex.join(["go", "test", *packages]),),
        test_commands=("go test", "go build", "go vet"),
        downloads={"GOMODCACHE": "go-modules", "GOCACHE": "go-build"},
        registry_files=(".config/go/env",),
        has_tests=any(
            name.endswith("_test.go") for name in directory.files if not name.startswith(other_modules)
        ),
        covers=tuple(modules),
    )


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


LANGUAGE: Final = Language(
    name="Go",
    manifests=r"go\.mod",
    sources=r"\.go$",
    programs="go (build|run|generate|test|vet)|gotestsum",
    detect=_detect,
    other_signs=r"go\.work",
    hosts=Hosts(registries={"go.mod": ("proxy.golang.org", "sum.golang.org")}),
    isolate=_isolate,
    before_check=("go", "clean", "-testcache"),
    syntaxes=[_SYNTAX],
)
