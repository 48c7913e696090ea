"""Make the agent program opencode report its token usage and cost after every LLM request.

By default, opencode reports too little: only the last LLM request for each prompt, and nothing when the
provider's usage limit is reached. Tessera therefore loads a plugin that reports every request and every usage
limit error.

The plugin reports over the existing Agent Client Protocol connection. This works in any sandbox, and the
worker does not have to read opencode's files.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.agent_programs.opencode import INLINE_SETTINGS, OPENCODE
from tessera.swarm.processes import program_settings
from tessera.swarm.runners.launching.programs import Program

_PLUGIN: Final = Path(__file__).with_suffix(".js")
# Before it loads any plugin, opencode tries to install an npm package that this one does not need. Without a
# network, the retries take minutes.
_NO_RETRIES: Final = {"npm_config_fetch_retries": "0"}


def with_usage_plugin(program: Program, scratch: Path, environ: Mapping[str, str]) -> Program:
    """If `program` is opencode, return a copy that loads Tessera's usage-reporting plugin.

    The plugin's file is copied to `scratch`. Other agent programs are returned unchanged.
    """
    if program.name != OPENCODE.name:
        return program
    settings = program_settings.parse({**environ, **program.env}.get(INLINE_SETTINGS, ""))
    plugin = Path(shutil.copy(_PLUGIN, scratch))
    settings["plugin"] = [*settings.get("plugin", ()), plugin.as_uri()]
    return replace(program, env={**program.env, **_NO_RETRIES, INLINE_SETTINGS: json.dumps(settings)})
