"""Rust, with Cargo and nextest."""

from __future__ import annotations

import re
import shutil
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from tessera.agent_programs.record import table
from tessera.repository import untrusted_files
from tessera.repository.languages.check_run import CheckRun
from tessera.repository.languages.jobs import Job
from tessera.repository.languages.language import CI, Hosts, Language, observer_file
from tessera.repository.languages.rust.results import cargo
from tessera.repository.languages.syntax import RETURNS, SECTION, SLASHES, WHOLE, Syntax
from tessera.repository.languages.toolchain import Directory, Toolchain, strings
from tessera.repository.runners.wrappers import Wrapper

_RUST_TEST: Final = re.compile(r"#\[(\w+::|cfg\(|rs)?test\b|//[/!] *```|doc *= *include_str")
_ONLY_REPORTS: Final = (
    r" (\+stable|--no-fail-fast|--locked|--color[ =]\w+|--no-?capture|--show-output)(?= |$)"
)
_SYNTAX: Final = Syntax(
    files=r"\.rs$",
    comments=SLASHES,
    test=r"(?:#\[.*\]\s*){0,9}(?:#\[(?:\w+::)*(?:test|rstest|test_case)\b[^{]*?fn (\w+)"
    r"|\bmod (\w*tests?)\b)",
    skip=rf"#\[(?:ignore|should_panic|cfg_attr\(.*ignore)"
    r"|#\[cfg\((?!test\)).*(?=\s*(?:#\[.*\s*)*(?:#\[test|mod ))"
    rf"|#\[test\]\s*#\[cfg.*|{RETURNS}",
    skip_all=r"#!\[cfg\((?!test\)).*",
)


def _detect(directory: Directory) -> Toolchain | None:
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
    has_tests = any(name.startswith("tests/") or _RUST_TEST.search(directory.text(name)) for name in sources)
    check = "cargo test" if has_tests else "cargo build"
    return Toolchain(
        name="Cargo workspace" if is_workspace else "Cargo",
        program="cargo",
        manifest="Cargo.toml",
        setup=("cargo fetch --locked" if "Cargo.lock" in directory.committed else "cargo fetch",),
        check=(f"{check} --workspace" if is_workspace else check,),
        test_commands=("cargo test", "cargo build", "cargo check"),
        # Cargo compares modification times, so a shared directory could supply another worktree's build.
        env={"CARGO_TARGET_DIR": f"{directory.in_worktree}/target"},
        downloads={"CARGO_HOME": "cargo", "SCCACHE_DIR": "sccache"},
        registry_files=(".cargo/config.toml",),
        has_tests=has_tests,
        gaps=() if has_tests else ("any tests: there are none, so the check only builds",),
        covers=tuple(members) if is_workspace else (),
    )


def _canonical(command: re.Match[str]) -> str:
    options = re.sub(_ONLY_REPORTS, "", command[0]).removesuffix(" --")
    return re.sub(r" --all(?= |$)", " --workspace", options)


def _follow(toolchain: Toolchain, directory: Directory, jobs: Sequence[Job]) -> Toolchain:
    adopted = _CI.adopt(toolchain, jobs)
    check = adopted.check
    if not shutil.which("cargo-nextest"):
        check = tuple(map(_without_nextest, check))
    manifest = directory.toml("Cargo.toml")
    has_default = "package" in manifest or "default-members" in table(manifest, "workspace")
    if has_default and toolchain.covers and not any(" --workspace" in each for each in check):
        check = (*toolchain.check, *check)  # or the other members would not be tested
    return replace(adopted, check=tuple(dict.fromkeys(check)))


def _without_nextest(command: str) -> str:
    if not command.startswith("cargo nextest run"):
        return command
    selection = re.findall(
        r" --(?:workspace|all-features|no-default-features|features[ =](?:\"[^\"]*\"|\S+))", command
    )
    return "".join(["cargo test", *selection])


def _isolate(run: CheckRun) -> dict[str, str]:
    """Compile dependencies through sccache, if it is installed and has a shared directory."""
    if not ("Cargo.toml" in run.names and "SCCACHE_DIR" in run.env and run.has_program("sccache")):
        return {}
    name = f"{run.scratch.name}/rustc-{run.run_id}"
    untrusted_files.write(run.scratch.parent, name, observer_file("rustc.sh"), mode=0o700)
    return {"RUSTC_WRAPPER": str(run.scratch.parent / name)}


_CI: Final = CI(
    tests=r"cargo (test|nextest run)\b(?!.*( --(no-run|target|bench)\b(?!s)| -Z|nightly|unstable))",
    spellings=[(r"^cargo .*", _canonical)],
    linters=r"cargo (llvm-cov|tarpaulin|hack|miri|audit|deny)\b",
    partial=r" (--(doc|lib|bins?|examples?|benches|test|package|manifest-path|exclude)|-p|-- \S*\w)\b"
    r"|^cargo test \w",
    actions={"actions-rs/cargo": "cargo {command} {args}"},
    follow=_follow,
)
LANGUAGE: Final = Language(
    name="Rust",
    manifests=r"Cargo\.toml",
    sources=r"\.rs$",
    programs="cargo|wasm-pack|napi",
    detect=_detect,
    only_builds="cargo (build|check)",
    ci=_CI,
    hosts=Hosts(
        registries={"Cargo.toml": ("index.crates.io", "static.crates.io", "static.rust-lang.org")},
        downloads={"Cargo.lock": r'(?m)^source = "(?!registry\+https://github.com/rust-lang/).*'},
    ),
    isolate=_isolate,
    wrappers={"cargo": Wrapper(cargo, ("t", "test", "nextest"))},
    syntaxes=[_SYNTAX],
    tests_are_functions=True,
    settings={
        r"Cargo\.toml|\.cargo/config(\.toml)?": (
            rf"^(?:test|doctest|autotests|runner) *=.*|^default-members[^\]]*|^\[+(?:test|lints)\b{SECTION}"
        ),
        r"nextest\.toml|\.?clippy\.toml": WHOLE,
    },
)
