"""Ask once whether agents get the key of a repository that uses git-crypt."""

from __future__ import annotations

import os

import click

from tessera.agent_programs import marker_in
from tessera.cli.workers import plan_prompt
from tessera.repository.config import TeamConfig
from tessera.repository.git import git_crypt, state_directory
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.clone import git_crypt_keys
from tessera.repository.sandbox.settings_filter import named_paths
from tessera.team.agents.launching.left_out import entry_for
from tessera.team.setup.edits import Edits


def is_open(checkout: Checkout, settings: TeamConfig) -> bool:
    """Return True if the user has yet to answer, and is at a terminal."""
    keys = git_crypt.hidden_keys(checkout, named_paths(settings.sandbox, checkout.root))
    if keys is None or not settings.sandbox.enabled or state_directory.has_declined_git_crypt(checkout):
        return False
    return plan_prompt.is_possible() and not marker_in(os.environ)


def ask(checkout: Checkout, settings: TeamConfig) -> Edits:
    """Ask the question if it is open. Return the edits of `swarm.toml` that follow from the answer."""
    keys = git_crypt_keys(checkout)
    if keys is None or not is_open(checkout, settings):
        return {}
    click.echo(
        "This repository uses git-crypt. Without its key, agents and the check see its files encrypted."
    )
    if click.confirm("Give them the key, which decrypts every version of those files?", default=False):
        return {"sandbox.read": [*settings.sandbox.read, entry_for(keys, checkout)]}
    state_directory.decline_git_crypt(checkout)
    return {}
