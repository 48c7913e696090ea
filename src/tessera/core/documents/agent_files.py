"""Read and edit the configuration files of agent programs, preserving their formatting and encoding."""

from __future__ import annotations

import difflib
import sys
from pathlib import Path
from typing import Any

from tessera.core.documents.exact_json import document
from tessera.core.documents.json_editing import edited_json
from tessera.core.errors import InvalidRequest
from tessera.core.system.atomic_write import write_atomically
from tessera.core.text.text_decoding import NotText, decoded, encoded_like


def program() -> str:
    """Return the full path of the `tessera` command, because an agent may run with a different PATH."""
    beside = Path(sys.executable).with_name("tessera")
    return str(beside) if beside.exists() else "tessera"


def text_of(path: Path) -> str:
    """Return a file's text with its original line endings, or an empty string if the file is missing.

    A byte order mark is dropped. Raises `InvalidRequest` if the file cannot be decoded.
    """
    try:
        return decoded(path.read_bytes())
    except FileNotFoundError:
        return ""
    except NotText as error:
        raise InvalidRequest(f"{path}: {error}") from error


def json_object(path: Path) -> dict[str, Any]:
    """Return the JSON object in a file, or an empty dict if the file is missing or blank.

    Raises `InvalidRequest` if the file is not a JSON object. Duplicate keys are rejected too, because it is
    unclear which of the values takes effect.
    """
    text = text_of(path)
    try:
        settings = document(text) if text.strip() else {}
    except (ValueError, RecursionError) as error:
        advice = "fix it first. Comments and trailing commas are not allowed"
        raise InvalidRequest(f"{path} is not valid JSON ({error}): {advice}") from error
    if not isinstance(settings, dict):
        raise InvalidRequest(f"{path} is not a JSON object")
    return settings


def with_json(path: Path, after: dict[str, Any]) -> str:
    """Return the file's text, edited so that it parses to the JSON object `after`.

    Unchanged values keep their formatting. The file itself is not written.
    """
    return text_of(path) if json_object(path) == after else edited_json(text_of(path), after)


def difference(path: Path, after: str) -> str:
    """Return a unified diff from the file's text to `after`, or an empty string if they are equal."""
    before = text_of(path)
    lines = difflib.unified_diff(before.splitlines(), after.splitlines(), str(path), str(path), lineterm="")
    return "\n".join(lines) if before != after else ""


def remove(path: Path, below: Path) -> None:
    """Delete a file and any parent directories that become empty.

    Stop at the directory given as `below`, and keep that directory.
    """
    path.unlink()
    for directory in path.parents:
        if directory == below or any(directory.iterdir()):
            return
        directory.rmdir()


def write(path: Path, text: str) -> None:
    """Replace a file atomically, following symbolic links and keeping its permissions and encoding."""
    path = path.resolve()
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, encoded_like(text, path.read_bytes() if path.exists() else b""))
