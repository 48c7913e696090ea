"""Choose the agent program and model for a task, from an `[[agents]]` block and its fallbacks.

After an error such as a usage limit, either a whole account or one of its models is paused. A *scope* is the
name of such a pause.
"""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from tessera.core.account_errors import AccountError
from tessera.repository.config import Agents

if TYPE_CHECKING:
    from tessera.landing.lifecycle.agent_checkpoint import Checkpoint

_MODEL_CHARS_MAX: Final = 90  # fits in the name of a resource, with any account
_ASSIGNMENT: Final = re.compile(r"\w+=")


class Choice(msgspec.Struct, frozen=True):
    """One way to run an agent: a program (such as Claude Code), model, permission mode and account."""

    runs: str  # the `program` or `command` setting
    name: str  # the name of the executable, which identifies the program in checkpoints
    account: str
    model: str | None = None  # None is the program's default
    mode: str | None = None
    effort: str | None = None  # of the model's reasoning

    @property
    def key(self) -> str:
        """A stable id for this combination of agent program, model and other settings.

        It is a hash, because the id is stored and the configured command may contain secrets.
        """
        settings = msgspec.structs.asdict(self)
        if self.effort is None:  # as in the keys that are already stored
            del settings["effort"]
        return hashlib.sha256(msgspec.json.encode(settings)).hexdigest()[:12]

    @property
    def scopes(self) -> tuple[str, str]:
        """The names of the pauses that apply: that of the whole account, and that of the model alone."""
        model = re.sub(r"[^\w./:-]+", "-", self.model or "default")[-_MODEL_CHARS_MAX:]
        return self.account, f"{self.account}/{model}"

    def scope_of(self, error: AccountError) -> str:
        """Return the name of the pause that follows an error of this choice."""
        account, model = self.scopes
        return model if error.is_for_model else account

    def wait_seconds(self, paused: Mapping[str, float]) -> float:
        """Return the seconds until this choice can run, given the seconds that each pause has left."""
        return max(paused.get(scope, 0) for scope in self.scopes)

    def record_in(self, saved: Checkpoint) -> None:
        """Record that the attempt in `saved` now uses this program, model and account."""
        saved.choice = self.key
        saved.program = self.name
        saved.model = self.model
        saved.account = self.account

    def __str__(self) -> str:
        details = [
            self.model,
            self.effort and f"{self.effort} effort",
            self.account != self.name and f"account {self.account}",
        ]
        shown = ", ".join(detail for detail in details if detail)
        return f"{self.name} ({shown})" if shown else self.name


def choices_of(block: Agents, argv: Sequence[str] = ()) -> list[Choice]:
    """List the program and model options of an `[[agents]]` block: first choice, then fallbacks.

    `argv`, if given, replaces the block's command. A fallback with the same agent program inherits the
    block's model, mode and account unless it sets its own. A fallback with another program uses that
    program's defaults. An effort is inherited only with its model, because another may lack it.
    """
    name = Path(argv[0]).name if argv else _name_of(block.runs)
    first = Choice(block.runs, name, block.account or name, block.model, block.mode, block.effort)
    choices = [first]
    for entry in block.fallback:
        base = first
        if entry.program is not None and entry.program != block.program:
            base = Choice(entry.program, _name_of(entry.program), _name_of(entry.program))
        account = entry.account or base.account
        model = entry.model or base.model
        mode = entry.mode or base.mode
        effort = entry.effort or (base.effort if model == base.model else None)
        choices.append(Choice(base.runs, base.name, account, model, mode, effort))
    return choices


def pick(choices: Sequence[Choice], retries: int, paused: Mapping[str, float]) -> Choice | None:
    """Pick the agent program and model from `choices` for a task's next attempt.

    The first attempt gets `choices[0]`, the first retry gets `choices[1]`, and so on. Once the list runs out,
    every retry gets the last entry.

    If the selected entry's account or model is paused, the later entries are tried, then the earlier
    ones. Return None if every entry is paused.
    """
    start = min(retries, len(choices) - 1)
    in_order = (*choices[start:], *choices[:start])
    return next((choice for choice in in_order if not choice.wait_seconds(paused)), None)


def _name_of(command: str) -> str:
    """Return the name of a command's executable. Skip any `NAME=value` before it, which may be a secret."""
    try:
        words = shlex.split(command)
    except ValueError:  # a shell accepts some commands that `shlex` rejects
        words = [] if _ASSIGNMENT.match(command.lstrip()) else command.split()
    return Path(next((word for word in words if not _ASSIGNMENT.match(word)), "sh")).name
