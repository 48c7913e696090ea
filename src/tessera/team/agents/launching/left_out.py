"""Report what stays out of the sandbox until the user names it, and how to name it."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from tessera.agent_programs import PROGRAMS, opencode
from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.record import AgentProgram
from tessera.core.text.safe_text import visible
from tessera.repository.config import FILE, TeamConfig
from tessera.repository.git import git_crypt
from tessera.repository.git.checkout import Checkout
from tessera.repository.processes import program_settings
from tessera.repository.sandbox.settings_filter import Omission, named_paths
from tessera.repository.workspace import agent_settings
from tessera.team.agents.launching import users_files
from tessera.team.agents.launching.missing_access import (
    OWN_SERVER,
    agent_programs,
    setting_line,
    with_tilde,
)


class _LeftOut(NamedTuple):
    """One omission, and the file or variable that has it."""

    source: str
    omission: Omission


def settings_notes(team_config: TeamConfig, checkout: Checkout, environ: Mapping[str, str]) -> list[str]:
    """Return notes on what agents do not get of the user's settings for their programs."""
    sandbox = team_config.sandbox
    if not sandbox.enabled:
        return []
    notes = []
    found: list[_LeftOut] = []
    hidden: list[Path] = []
    for name, model in agent_programs(team_config):
        if name not in PROGRAMS:
            continue
        try:
            files = users_files.UsersFiles(
                PROGRAMS[name], {**environ, **team_config.workspace.env}, sandbox, checkout.root, model
            )
        except OSError as error:
            notes.append(f"{name} will not start: {error}")
        else:
            found += _omissions(PROGRAMS[name], files, team_config, checkout, environ)
            hidden += files.hidden

    variables = [each.omission.name for each in found if each.omission.kind == "variable"]
    servers = [each.omission.name for each in found if each.omission.kind == "server"]
    lines = setting_line("env", sandbox.env, variables)
    lines += setting_line("mcp_servers", sandbox.mcp_servers, [s for s in servers if s != OWN_SERVER])
    lines += setting_line("read", sandbox.read, list(map(with_tilde, hidden)))
    if lines:
        notes.append(
            "agents do not get these parts of your settings for their programs, which may hold credentials."
            f" To share any with the agents and their commands, name them under [sandbox] in {FILE}:{lines}"
        )
    unknown = [f"{each.omission.name} in {each.source}" for each in found if each.omission.kind == "setting"]
    if unknown:
        notes.append(
            f"agents do not get {visible(', '.join(dict.fromkeys(unknown)))}. To share a whole file, with any"
            f" credentials in it, list it in `read` under [sandbox] in {FILE}"
        )
    return list(dict.fromkeys(notes))


def repository_notes(team_config: TeamConfig, checkout: Checkout) -> Iterator[str]:
    """Yield notes on the git-crypt keys and the Git LFS files that agents do not get."""
    sandbox = team_config.sandbox
    if not sandbox.enabled:
        return
    named = named_paths(sandbox, checkout.root)
    if keys := git_crypt.hidden_keys(checkout, named):
        line = setting_line("read", sandbox.read, [entry_for(keys, checkout)])
        yield (
            "git-crypt's files stay encrypted for agents and the check. To give them the key, set under"
            f" [sandbox] in {FILE}:{line}"
        )
    store = checkout.common_dir / checkout.git.text("config", "--default=lfs", "lfs.storage")
    if any(store.glob("objects/*")) and named.isdisjoint([store, store / "objects"]):
        yield (
            "agents get only the Git LFS files that are committed. To share the others, add"
            f' "{entry_for(store, checkout)}" to `read` under [sandbox] in {FILE}'
        )


def entry_for(path: Path, checkout: Checkout) -> str:
    """Return how `swarm.toml` names a path."""
    return os.path.relpath(path, checkout.root) if path.is_relative_to(checkout.root) else with_tilde(path)


def _omissions(
    program: AgentProgram,
    files: users_files.UsersFiles,
    team_config: TeamConfig,
    checkout: Checkout,
    environ: Mapping[str, str],
) -> Iterator[_LeftOut]:
    """Yield what is left out of all of a program's settings, including the project's and the logins."""
    for directory in program.directories:
        for file in (directory.path(environ).absolute() / name for name in directory.logins):
            files.login(file, program_settings.read_file(file))
    omitted = {}
    if program is CLAUDE:
        files.claude_settings()
        files.claude_state()
        omitted = agent_settings.omitted(checkout, team_config.workspace, team_config.sandbox)
    for file, omissions in (files.omitted | omitted).items():
        yield from (_LeftOut(entry_for(file, checkout), omission) for omission in omissions)
    if program is opencode.OPENCODE and users_files.has_inline_settings(
        environ, team_config.workspace, team_config.sandbox
    ):
        _, omissions = users_files.inline_settings(environ, team_config.sandbox)
        yield from (_LeftOut(opencode.INLINE_SETTINGS, omission) for omission in omissions)
