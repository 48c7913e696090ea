"""Helpers for the message tests: direct access to ledger files, and a subprocess runner.

Canonical bytes are built with the standard `json` module, independently of the code under test.
"""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

ALICE = "h.alice"
BOB = "h.bob"
CAROL = "h.carol"


def canonical(value: Any) -> bytes:
    """Encode a value as compact UTF-8 JSON, preserving key order."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


def sha(content: bytes) -> str:
    """Return the hex SHA-256 digest."""
    return hashlib.sha256(content).hexdigest()


class AgentFiles:
    """Direct access to an agent's ledger in `resources/sent` and to its mailboxes."""

    def __init__(self, catalog: Path, address: str) -> None:
        host, _, identity = address.partition(".")
        self.home = catalog / "agents" / host / identity
        self.path = self.home / "resources" / "sent"
        self.index = self.path / "index.json"
        self.active = self.path / "active.json"

    def directory(self, name: str) -> Path:
        return self.path / name

    def names(self, name: str) -> list[str]:
        """Return a directory's sorted entries, without temporary files."""
        path = self.path / name
        return sorted(filter(is_permanent, os.listdir(path))) if path.exists() else []

    def pending_filenames(self) -> set[str]:
        """Return the filenames of the pending messages."""
        return {load(self.path / "pending" / name)["filename"] for name in self.names("pending")}

    def head(self) -> dict[str, Any]:
        return load(self.index)

    def rows(self) -> list[dict[str, Any]]:
        """Return all rows, sorted by filename."""
        return [load(self.path / "messages" / name) for name in self.names("messages")]

    def chain(self) -> list[tuple[str, dict[str, Any]]]:
        """Return the digest and content of each node, newest first."""
        nodes = []
        name = self.head()["tip"]
        while name is not None:
            nodes.append((name, load(self.path / "commits" / f"{name}.json")))
            name = nodes[-1][1]["previous"]
        return nodes

    def put(self, relative_path: str, value: Any) -> Path:
        """Write a document in its canonical form."""
        path = self.path / relative_path
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(value if isinstance(value, bytes) else canonical(value))
        return path

    def put_node(self, node: dict[str, Any]) -> str:
        """Write a node under its digest, and return the digest."""
        name = sha(canonical(node))
        self.put(f"commits/{name}.json", node)
        return name

    def put_pending(self, record: dict[str, Any]) -> str:
        """Write a pending record under its digest, and return the digest."""
        name = sha(canonical(record))
        self.put(f"pending/{name}.json", record)
        return name

    def put_active(self, record: dict[str, Any]) -> None:
        """Write the active marker for a record."""
        digest = sha(canonical(record))
        self.put("active.json", {"version": 1, "filename": record["filename"], "recordDigest": digest})

    def put_head(self, **changes: Any) -> None:
        self.put("index.json", {**self.head(), **changes})

    def inbox(self) -> list[str]:
        return sorted(filter(is_permanent, os.listdir(self.home / "resources" / "inbox")))

    def box(self, name: str, filename: str) -> Path:
        return self.home / "resources" / name / filename


def is_permanent(name: str) -> bool:
    """Return True if the name is not that of a temporary file."""
    return not name.startswith(".message.tmp-")


def load(path: Path) -> Any:
    """Load a JSON document, preserving key order."""
    return json.loads(path.read_bytes())


def snapshot(directory: Path) -> dict[str, bytes]:
    """Map the relative path of every file under a directory to its content."""
    return {
        str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()
    }


def run(
    catalog: Path, *args: str, at: str | None = None, code: str | None = None, **env: str
) -> subprocess.CompletedProcess[str]:
    """Run `tessera message` or Python `code` in a subprocess, optionally crashing at the point `at`."""
    clean = {name: value for name, value in os.environ.items() if not name.startswith(("TESSERA_", "ST_"))}
    extra = {} if at is None else {"TESSERA_CRASH_AT": at}
    python = ["-c", code] if code else ["-m", "tessera.cli.main", "message", *args]
    return subprocess.run(
        [sys.executable, *python],
        env={**clean, "TESSERA_CATALOG": str(catalog), **extra, **env},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def declare(catalog: Path, place: str, **declaration: object) -> None:
    """Write an `agent.json` directly."""
    home = catalog / "agents" / place
    (home / "resources" / "inbox").mkdir(parents=True)
    (home / "resources" / "archive").mkdir()
    (home / "agent.json").write_text(json.dumps(declaration))
