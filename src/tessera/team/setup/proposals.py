"""Validate, try and apply the settings that a lead proposes.

Why: docs/decisions/team.md#the-lead-repairs-the-settings
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.core.credentials.redaction import redact
from tessera.core.errors import InvalidRequest
from tessera.repository import config
from tessera.repository.config import FILE, TeamConfig
from tessera.repository.git.clone import content_of
from tessera.team.setup import consent as consents
from tessera.team.setup import edits
from tessera.team.setup.edits import Edits
from tessera.team.started.records import PROPOSABLE_SETTINGS, Consent, Proposal, Records

# Any agent could run these commands in its sandbox.
TRIED_SETTINGS: Final = ("workspace.install", "workspace.setup", "landing.check")


def with_proposal(settings: TeamConfig, proposal: Proposal) -> TeamConfig:
    """Return the settings after a proposal. Raise `InvalidRequest` if a lead may not make it."""
    if not proposal.settings.keys() <= set(PROPOSABLE_SETTINGS):
        raise InvalidRequest(
            f"you can propose only {', '.join(PROPOSABLE_SETTINGS)}. Only the user can edit the others"
        )
    if any(redact(line) != line for line in proposal.lines):
        raise InvalidRequest("a value seems to be a secret. Name its variable in sandbox.env instead")
    try:
        return edits.applied(settings, proposal.settings)
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"the settings are not valid: {error}") from None


def for_trial(settings: TeamConfig, proposal: Proposal) -> TeamConfig:
    """Return the agreed settings, with the part of a proposal that may run before the user accepts it."""
    tried = {name: value for name, value in proposal.settings.items() if name in TRIED_SETTINGS}
    return edits.applied(settings, tried) if settings.sandbox.enabled else settings


def accept_proposal(records: Records, consent: Consent, proposal: Proposal) -> None:
    """Add a proposal to `swarm.toml` and to the consent. Other edits of the file still need consent."""
    root = Path(consent.root)
    settings = with_proposal(consents.agreed(consent), proposal)
    created = consent.created
    if (root / FILE).exists():
        config.read(root / FILE)  # raises if it cannot be edited
        created = write_and_track(root / FILE, proposal.settings, created)
    records.save(replace(consent, settings=msgspec.to_builtins(settings), created=created))
    records.discard_proposal()


def write_and_track(path: Path, chosen: Edits, created: str) -> str:
    """Edit a `swarm.toml`. Return the updated `created`, the text that Tessera has generated."""
    if content_of(path) == created.encode():
        created = edits.in_text(created, chosen)
    edits.write(path, chosen)
    return created
