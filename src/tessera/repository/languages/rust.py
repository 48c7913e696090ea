"""Rust, with Cargo."""

from __future__ import annotations

import re
from typing import Final

from tessera.agent_programs.record import table
from tessera.repository.languages.language import Hosts, Language
from tessera.repository.languages.syntax import RETURNS, SLASHES, Syntax
from tessera.repository.languages.toolchain import Directory, Toolchain, strings

_RUST_TEST: Final = re.compile(r"#\[(\w+::|cfg\(|rs)?test\b|//[/!] *```")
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
        has_tests=any(
            name.startswith("tests/") or _RUST_TEST.search(directory.text(name)) for name in sources
        ),
        covers=tuple(members) if is_workspace else (),
    )


LANGUAGE: Final = Language(
    name="Rust",
    manifests=r"Cargo\.toml",
    sources=r"\.rs$",
    programs="cargo|wasm-pack|napi",
    detect=_detect,
    hosts=Hosts(
        registries={"Cargo.toml": ("index.crates.io", "static.crates.io", "static.rust-lang.org")},
        downloads={"Cargo.lock": r'(?m)^source = "(?!registry\+https://github.com/rust-lang/).*'},
    ),
    syntaxes=[_SYNTAX],
)
