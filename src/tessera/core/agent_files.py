"""Files that belong to an agent and that we add something to: read as they are, replaced in one go."""

from __future__ import annotations

import difflib
import sys
from pathlib import Path
from typing import Any

from tessera.core.atomic_write import atomic_write
from tessera.core.errors import InvalidRequest
from tessera.core.exact_json import document
from tessera.core.json_editing import edited
from tessera.core.text_decoding import NotText, decoded, encoded_like


def program() -> str:
    """Our own command by its full path, for an agent's PATH may be another one."""
    beside = Path(sys.executable).with_name("tessera")
    return str(beside) if beside.exists() else "tessera"


def text_of(path: Path) -> str:
    """The file's text, without a byte order mark and with its own line ends; none is empty. Refuses what is
    no text.
    """
    try:
        return decoded(path.read_bytes())
    except FileNotFoundError:
        return ""
    except NotText as error:
        raise InvalidRequest(f"{path}: {error}") from error


def json_object(path: Path) -> dict[str, Any]:
    """The JSON object in a file; none, and a blank file, is an empty one. Refuses what is no JSON object, or
    gives a name twice: its agent reads one of the two, and we might change the other.
    """
    text = text_of(path)
    try:
        settings = document(text) if text.strip() else {}
    except (ValueError, RecursionError) as error:
        advice = "mend it first, and take out comments and commas after a last item, if it has any"
        raise InvalidRequest(f"{path} is not JSON ({error}): {advice}") from error
    if not isinstance(settings, dict):
        raise InvalidRequest(f"{path} is not a JSON object")
    return settings


def with_json(path: Path, after: dict[str, Any]) -> str:
    """The file's text with this object in it. What says the same as before stays as it is written."""
    return text_of(path) if json_object(path) == after else edited(text_of(path), after)


def difference(path: Path, after: str) -> str:
    """What writing a text would change, as a diff; empty if nothing."""
    before = text_of(path)
    lines = difflib.unified_diff(before.splitlines(), after.splitlines(), str(path), str(path), lineterm="")
    return "\n".join(lines) if before != after else ""


def remove(path: Path, below: Path) -> None:
    """Remove the file, and those folders between it and `below` that are empty then."""
    path.unlink()
    for folder in path.parents:
        if folder == below or any(folder.iterdir()):
            return
        folder.rmdir()


def write(path: Path, text: str) -> None:
    """Replace the file in one go; a link is followed, the file's mode and encoding are kept."""
    path = path.resolve()
    path.parent.mkdir(parents=True, exist_ok=True)
    with atomic_write(path) as file:
        file.write(encoded_like(text, path.read_bytes() if path.exists() else b""))
