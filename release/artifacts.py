"""The names of the release artifacts."""

from __future__ import annotations

from release.build import OUTPUT
from tessera.core.names import VERSION

NAME = f"tessera_swarm-{VERSION}"
WHEEL = OUTPUT / f"{NAME}-py3-none-any.whl"
