"""Install the adapters that `tessera work --agent` installs, below XDG_DATA_HOME."""

from __future__ import annotations

from tessera.swarm.runners.programs import ADAPTERS, installed

for adapter in ADAPTERS.values():
    installed(adapter, print)
