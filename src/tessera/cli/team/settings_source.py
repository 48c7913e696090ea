"""Find the settings that `tessera team` asks consent for: in `swarm.toml`, the last consent, or a draft."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tessera.cli.common.confinement import warn
from tessera.cli.workers.init import installed_programs
from tessera.core.errors import InvalidRequest
from tessera.repository import config
from tessera.repository.git.checkout import Checkout
from tessera.team.on_demand import proposals
from tessera.team.setup import detection, edits, sandbox
from tessera.team.setup import draft as template
from tessera.team.started.records import Consent
from tessera.team.supervisor import consent as consents

AGENTS_PER_PROGRAM: Final = 3


@dataclass(frozen=True)
class _SettingsSource:
    """A team's settings. `draft` is the text of a new `swarm.toml`, which has not been written yet."""

    path: Path
    settings: config.TeamConfig
    draft: str = ""
    warnings: Sequence[str] = ()
    is_from_consent: bool = False

    def save(self, chosen: edits.Edits, created: str) -> str:
        """Write the draft and the edits. Return the updated `created`, the text that Tessera generated."""
        if self.draft:
            created = edits.in_text(self.draft, chosen)
            self.path.write_text(created, encoding="utf-8")
        elif edits.applied(self.settings, chosen) != self.settings and not self.is_from_consent:
            created = proposals.write(self.path, chosen, created)
        return created


def _find_settings(
    checkout: Checkout, earlier: Consent | None, programs: list[str], *, no_sandbox: bool
) -> _SettingsSource:
    """Return a checkout's settings. The other arguments matter only if it has no `swarm.toml`."""
    path = checkout.root / config.FILE
    if path.exists():
        return _SettingsSource(path, consents.read(checkout.root))
    if earlier:  # a new file would be in the way of `git stash pop`
        with suppress(InvalidRequest):  # the consent is of another version
            return _SettingsSource(path, consents.agreed(earlier), is_from_consent=True)
    return _drafted(checkout, programs or installed_programs(), no_sandbox=no_sandbox)


def _drafted(checkout: Checkout, programs: list[str], *, no_sandbox: bool) -> _SettingsSource:
    """Return the settings that `tessera init` would write."""
    from tessera.team.setup import forge

    detected = detection.detect(checkout)
    choices = template.Choices(dict.fromkeys(programs), AGENTS_PER_PROGRAM)
    found = forge.detect(checkout, detected.remote, os.environ) if detected.remote else None
    plan = sandbox.plan_sandbox(False if no_sandbox else None, detected.toolchains, warn)
    warnings = [
        f"the sandbox hides the credentials in {name}. If installing packages needs them, uncomment"
        f" `read` under [sandbox] in {config.FILE}, and run `tessera team` again"
        for name in plan.registry_files
    ]
    path = checkout.root / config.FILE
    draft = template.render(choices, detected, plan, found)
    return _SettingsSource(
        path, consents.for_team(config.parse(draft.encode(), path), checkout.root), draft, warnings
    )
