"""Install the adapters that `tessera work --agent` installs, below XDG_DATA_HOME."""

from __future__ import annotations

from tessera.agent_programs import PROGRAMS
from tessera.swarm.runners.programs import install_adapter

for program in PROGRAMS.values():
    if program.adapter is not None:
        install_adapter(program.adapter, print)
