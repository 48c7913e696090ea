"""The generators of source files, reference pages and a chart. `make generate` runs them all.

A generator is a module whose `files()` returns the content of its files, by path.
"""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from typing import Final

# In the order in which they run. A generator may depend on the output of those before it.
GENERATORS: Final = (
    "schemas",
    "table_statements",
    "public_models",
    "typed_arguments",
    "keyword_docs",
    "command_options",
    "async_client",
    "error_scan",
    "tool_lists",
    "peers_chart",
    "reference.pages",
)


def stale_files(generator: str) -> dict[Path, str]:
    """Return the new content of each of a generator's files that is missing or out of date."""
    files = import_module(f"generators.{generator}").files()
    return {
        path: text
        for path, text in files.items()
        if not path.exists() or path.read_text(encoding="utf-8") != text
    }
