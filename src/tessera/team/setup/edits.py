"""Change settings of `swarm.toml` at the user's request, and keep its comments and layout."""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping
from pathlib import Path
from typing import Any

import msgspec
import tomlkit

from tessera.core.documents.toml_documents import with_line_feeds
from tessera.core.system.atomic_write import write_atomically
from tessera.core.text.text_decoding import decoded
from tessera.repository.config import TeamConfig

Edits = Mapping[str, object]  # values by a name such as `sandbox.enabled`; None restores the default


def applied(team_config: TeamConfig, edits: Edits) -> TeamConfig:
    """Return the settings as they would be after the edits."""
    return msgspec.convert(_edited(msgspec.to_builtins(team_config), edits), TeamConfig)


def in_text(text: str, edits: Edits) -> str:
    """Return the text of a `swarm.toml` after the edits."""
    edited = tomlkit.dumps(_edited(tomlkit.parse(with_line_feeds(text)), edits))
    return edited.replace("\n", "\r\n") if "\r\n" in text else edited


def write(path: Path, edits: Edits) -> None:
    """Apply the edits to a `swarm.toml`."""
    write_atomically(path.resolve(), in_text(decoded(path.read_bytes()), edits).encode())


def _edited(settings: MutableMapping[str, Any], edits: Edits) -> MutableMapping[str, Any]:
    for name, value in edits.items():
        section, key = name.split(".")
        if value is None:
            settings.get(section, {}).pop(key, None)
        else:
            settings.setdefault(section, {})[key] = value
    return settings
