"""Pure functions that build the report task's output: totals, and each file's text and hash."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import TypedDict

from examples.stdlib_swarm.findings import findings
from examples.stdlib_swarm.package import Package
from examples.stdlib_swarm.pages import html_page, markdown_page


class File(TypedDict):
    """A file's text and its SHA-256 hash."""

    sha256: str
    text: str


class Report(TypedDict):
    """The output of the report task."""

    summary: dict[str, str]
    files: dict[str, File]


def report(packages: Sequence[Package]) -> Report:
    """Build the report for the given packages.

    The worker's key is read-only, so the parent process writes the files. The receipt covers their hashes, so
    anyone can verify later that the files match what the worker submitted.
    """
    found = findings(packages)
    pages = {"report.md": markdown_page(found), "report.html": html_page(found)}
    return Report(
        summary=found.figures,
        files={name: File(sha256=sha256(text.encode()), text=text) for name, text in pages.items()},
    )


def sha256(content: bytes) -> str:
    """Return the SHA-256 hex digest of `content`."""
    return hashlib.sha256(content).hexdigest()
