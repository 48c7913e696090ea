"""Change settings of `swarm.toml` as the user requests or a lead proposes, and keep its comments and layout.

A *lead* is the agent that the user talks to. The *consent* is the stored copy of the settings that the user
has agreed to, and a *trial* runs proposed settings in the sandbox before the user accepts them.

Why: docs/decisions/team.md#the-lead-repairs-the-settings
"""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping
from pathlib import Path
from typing import Any, Final

import msgspec
import tomlkit
from msgspec.structs import replace

from tessera.core.documents.toml_documents import with_line_feeds
from tessera.core.errors import InvalidRequest
from tessera.core.redaction import redact
from tessera.core.system.disk_writes import write_atomically
from tessera.core.text.text_decoding import decoded
from tessera.repository import config
from tessera.repository.config import FILE, TeamConfig
from tessera.repository.git.clone import content_of
from tessera.team.setup import agreed_settings
from tessera.team.started.records import PROPOSABLE_SETTINGS, Consent, Proposal, Records

Edits = Mapping[str, object]  # values by a name such as `sandbox.enabled`; None restores the default
# Any agent could run these commands in its sandbox.
TRIED_SETTINGS: Final = ("workspace.install", "workspace.setup", "landing.check")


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


def with_proposal(settings: TeamConfig, proposal: Proposal) -> TeamConfig:
    """Return the settings after a proposal. Raise `InvalidRequest` if a lead may not make it."""
    if not proposal.settings.keys() <= set(PROPOSABLE_SETTINGS):
        raise InvalidRequest(
            f"you can propose only {', '.join(PROPOSABLE_SETTINGS)}. Only the user can edit the others"
        )
    if any(redact(line) != line for line in proposal.lines):
        raise InvalidRequest("a value seems to be a secret. Name its variable in sandbox.env instead")
    try:
        return applied(settings, proposal.settings)
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"the settings are not valid: {error}") from None


def for_trial(settings: TeamConfig, proposal: Proposal) -> TeamConfig:
    """Return the agreed settings, with the part of a proposal that may run before the user accepts it."""
    tried = {name: value for name, value in proposal.settings.items() if name in TRIED_SETTINGS}
    return applied(settings, tried) if settings.sandbox.enabled else settings


def accept_proposal(records: Records, consent: Consent, proposal: Proposal) -> None:
    """Add a proposal to `swarm.toml` and to the consent. Other edits of the file still need consent."""
    root = Path(consent.root)
    settings = with_proposal(agreed_settings.agreed(consent), proposal)
    created = consent.created
    if (root / FILE).exists():
        config.read(root / FILE)  # raises if it cannot be edited
        created = write_and_track(root / FILE, proposal.settings, created)
    records.save(replace(consent, settings=msgspec.to_builtins(settings), created=created))
    records.discard_proposal()


def write_and_track(path: Path, chosen: Edits, created: str) -> str:
    """Edit a `swarm.toml`. Return the updated `created`, the text that Tessera has generated."""
    if content_of(path) == created.encode():
        created = in_text(created, chosen)
    write(path, chosen)
    return created
