"""Ask the user before agents run with weaker sandbox settings than the default.

That happens on a machine where no sandbox works, and in a repository where Tessera 0.8 wrote unsafe values
into `swarm.toml`, the team's settings file. One question covers both. Only a person at a terminal, or a flag
that names the choice, can answer it.
"""

from __future__ import annotations

import json
import os
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click
import msgspec

from tessera.agent_programs import marker_in
from tessera.core.errors import Forbidden, InvalidRequest
from tessera.core.text.safe_text import one_line
from tessera.repository import config
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.clone import content_of
from tessera.repository.sandbox.sandbox import Sandbox, SandboxUnavailable
from tessera.team.setup import edits
from tessera.team.setup.edits import Edits
from tessera.team.started import records
from tessera.team.started.records import Unsafe

NO_SANDBOX: Final[Edits] = {"sandbox.enabled": False}
OPEN_NETWORK: Final[Edits] = {"sandbox.network": "open"}
_EARLIER_HEADER: Final = b"# The agents that `tessera up` starts, and how their work lands."


@dataclass(frozen=True)
class Proposal:
    """The safest settings that work on this machine.

    Attributes:
        edits: How they differ from `swarm.toml`.
        unsafe: The values of version 0.8 that the user has yet to decide on.
        unavailable: Why the sandbox that the settings ask for does not work, if it does not.
    """

    edits: Edits
    unsafe: list[Unsafe]
    unavailable: SandboxUnavailable | None

    @property
    def needs_answer(self) -> bool:
        """True if a general yes, such as `--yes`, is not enough."""
        return bool(self.unsafe or self.unavailable)

    def ask(self, action: str) -> Edits:
        """Ask whether to take an action, such as "Start". Return the edits that the user has chosen."""
        explanation = "\n".join(self._explanation())
        if not sys.stdin.isatty():
            raise InvalidRequest(f"{explanation}\n{self._remedy()}")
        click.echo(explanation, err=True)
        if self.unavailable:
            how = "with an open network" if self.unavailable.works_with_open_network else "without a sandbox"
            others = ", and remove the other values" if self._removable else ""
            click.confirm(f"{action} {how}{others}?", abort=True, err=True)
            return self.edits
        question = f"{action} after removing them? To keep them, answer `keep`"
        answer = click.prompt(question, type=click.Choice(["y", "n", "keep"], case_sensitive=False), err=True)
        if answer == "n":
            raise click.Abort
        return self.edits if answer == "y" else {}

    @property
    def _removable(self) -> list[Unsafe]:
        """The unsafe settings whose values the proposal changes."""
        return [setting for setting in self.unsafe if self.edits[setting.name] != setting.value]

    def _explanation(self) -> list[str]:
        lines = [f"Tessera 0.8 wrote values into {config.FILE} that are not safe:"] if self.unsafe else []
        lines += (
            one_line(f"  {setting.name} = {json.dumps(setting.value)}: {setting.effect}")
            for setting in self.unsafe
        )
        if self.unavailable and self.unavailable.works_with_open_network:
            lines.append(
                "No sandbox on this machine can filter the network, so agents could reach any server:"
            )
        elif self.unavailable:
            lines.append("No sandbox works on this machine, so agents would have all of your permissions:")
        return [
            *lines,
            *(f"  {problem}" for problem in (self.unavailable.problems if self.unavailable else ())),
        ]

    def _remedy(self) -> str:
        if self.unsafe:
            return f"Remove those values from {config.FILE}. To keep them, run again with --keep-settings."
        flag = "--open-network" if self.edits == OPEN_NETWORK else "--no-sandbox"
        return f"Fix one of these. To accept the risk instead, run again with {flag}."


def propose(settings: config.TeamConfig, unsafe: list[Unsafe]) -> Proposal:
    """Return the safest form of a team's settings that works here, without the `unsafe` values."""
    safe = {setting.name: setting.safe for setting in unsafe}
    try:
        Sandbox.open(edits.applied(settings, safe).sandbox, warn)
    except SandboxUnavailable as error:
        fallback = OPEN_NETWORK if error.works_with_open_network else NO_SANDBOX
        return Proposal({**safe, **fallback}, unsafe, error)
    return Proposal(safe, unsafe, None)


def unconfirmed(checkout: Checkout, settings: config.TeamConfig) -> list[Unsafe]:
    """Return the unsafe settings of a checkout that version 0.8 has used, unless the user has kept them."""
    unsafe = records.find_unsafe_settings(msgspec.to_builtins(settings))
    if not unsafe or state_directory.has_confirmed_settings(checkout):
        return []
    is_generated = content_of(checkout.root / config.FILE).startswith(_EARLIER_HEADER)
    is_written_here = is_generated and not checkout.git.succeeds("ls-files", "--error-unmatch", config.FILE)
    return unsafe if is_written_here or state_directory.was_used(checkout) else []


def read_settings(checkout: Checkout, path: Path, *, keep: bool) -> config.TeamConfig:
    """Read a `swarm.toml` in order to start agents. Ask once about the unsafe values of version 0.8."""
    settings = config.read(path)
    if unsafe := unconfirmed(checkout, settings):
        if marker := marker_in(os.environ):
            raise Forbidden(
                f"{config.FILE} has unsafe values from Tessera 0.8. Only the user can decide on them, but"
                f" {marker} shows that an agent runs this command. Run it in a separate terminal"
            )
        if not keep and (chosen := propose(settings, unsafe).ask("Start")):
            edits.write(path, chosen)
            settings = config.read(path)
    if unsafe or path.resolve() == (checkout.root / config.FILE).resolve():
        state_directory.confirm_settings(checkout)
    return settings


def warn(text: str) -> None:
    """Print a message on standard error."""
    click.echo(text, err=True)
