"""The settings that a lead proposes to its user, and the messages of the program that tries them."""

from __future__ import annotations

import json
from typing import Any, Final, Literal

from msgspec import Struct

PROPOSABLE_SETTINGS: Final = (
    *(
        "workspace.install",
        "workspace.setup",
        "workspace.teardown",
        "workspace.env",
        "workspace.copy",
        "workspace.timeout_seconds",
    ),
    *("landing.check", "landing.junit", "landing.timeout_seconds"),
    *("sandbox.read", "sandbox.env", "sandbox.hosts"),
)


class Proposal(Struct, frozen=True):
    """New values of `swarm.toml`, by a name in `PROPOSABLE_SETTINGS`. None restores the default."""

    settings: dict[str, Any]

    @property
    def lines(self) -> list[str]:
        """A line for each setting, in printable ASCII, so that no character can hide another."""
        lines = (f"{name} = {json.dumps(value)}" for name, value in self.settings.items())
        return [line.replace("\x7f", "\\u007f") for line in lines]


class Repair(Struct, frozen=True):
    """A request to store a proposal, and also to try it, or to apply it after the user has accepted it."""

    proposal: Proposal
    step: Literal["store", "try", "accept"]


class Repaired(Struct, frozen=True):
    """The response to `Repair`."""

    problem: str = ""
    text: str = ""  # for the lead
