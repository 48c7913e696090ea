"""`swarm.toml`: which agents work on a repository, and how their branches land. Read by `tessera up`."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from tessera.core.errors import InvalidRequest
from tessera.core.models import EffectClass, Name
from tessera.core.text_decoding import decoded
from tessera.core.toml_documents import parse_toml
from tessera.swarm.runners.agent_limits import Budget
from tessera.swarm.runners.permissions import Rules

FILE: Final = "swarm.toml"
QUEUE: Final = "tasks"
Words = Annotated[str, Meta(pattern=r"\S")]
# What a repository has, and the command by which its tests run.
_TESTS: Final = (
    ("Cargo.toml", "cargo test"),
    ("go.mod", "go test ./..."),
    ("tests", "python3 -m pytest -q"),
)


_HEAD: Final = """\
# The agents that `tessera up` starts.
# program: claude, codex, opencode, gemini, or any command that speaks the Agent Client Protocol.
# command: in its place, a line for the shell that reads its task on standard input.
# live:    true for sessions in terminals that you can sit down at.
# allow:   what needs no answer of a person, such as "execute make *" or "fetch".
# prompt:  what each agent is told before its task.
# task_usd, task_tokens: what a task may use before a person is asked, such as 5.0.
# queues, effect_classes: which tasks they take, such as ["tasks"] and ["read"].
# account: which account they use, if those of one program have several.
# check:   the command that must pass on the merged state before a branch lands.
# push:    the remote that gets each landing, such as "origin". Left out, nothing is pushed.
"""


class Agents(Struct, frozen=True, forbid_unknown_fields=True):
    """Agents of one program."""

    program: Words | None = None
    command: Words | None = None
    live: bool = False
    count: Annotated[int, Meta(ge=1, le=100)] = 1
    queue: Name | None = None
    queues: tuple[Name, ...] = ()
    effect_classes: tuple[EffectClass, ...] = ()  # of the tasks that they take; empty: all
    prompt: str = ""
    allow: tuple[str, ...] = ()
    mode: str | None = None
    task_usd: Annotated[float, Meta(gt=0)] | None = None
    task_tokens: Annotated[int, Meta(gt=0)] | None = None
    account: Annotated[str, Meta(min_length=1, max_length=100)] | None = None

    def __post_init__(self) -> None:
        if (self.program is None) == (self.command is None):
            raise ValueError("name either a program or a command")
        if self.live and self.program is None:
            raise ValueError("a live session needs a program, not a command")
        Rules(self.allow)

    @property
    def runs(self) -> str:
        """The program, or the command."""
        return self.program or self.command or ""

    @property
    def all_queues(self) -> list[str]:
        """The queues that they work on."""
        return list(dict.fromkeys(filter(None, (self.queue, *self.queues)))) or [QUEUE]


class Landing(Struct, frozen=True, forbid_unknown_fields=True):
    """How finished branches are merged."""

    check: str | None = None
    into: str | None = None
    push: Words | None = None  # a remote
    force: bool = False

    def __post_init__(self) -> None:
        if self.force and self.push is None:
            raise ValueError('force is about a push: name the remote, as in push = "origin"')


class Swarm(Struct, frozen=True, forbid_unknown_fields=True):
    """The whole file."""

    agents: Annotated[tuple[Agents, ...], Meta(min_length=1)]
    landing: Landing = Landing()
    budgets: dict[Name, Budget] = {}  # by queue
    port: Annotated[int, Meta(ge=0, le=65_535)] | None = None  # of the pages; 0 is any free one

    @property
    def queues(self) -> list[str]:
        """The queues that agents work on, each once."""
        return list(dict.fromkeys(queue for one in self.agents for queue in one.all_queues))


def read(path: Path) -> Swarm:
    """The file's content. Refuses with `invalid_request` what is wrong in it, in one line."""
    try:
        swarm = msgspec.convert(parse_toml(decoded(path.read_bytes())), Swarm)
    except FileNotFoundError:
        raise InvalidRequest(f"there is no {path.name} here: `tessera init` writes one") from None
    except (msgspec.ValidationError, ValueError) as error:
        raise InvalidRequest(f"{path}: {error}") from None
    for queue in swarm.budgets:
        if queue not in swarm.queues:
            raise InvalidRequest(f"{path}: [budgets.{queue}]: no agents work on a queue of that name")
    return swarm


def written(programs: Sequence[str], count: int, check: str | None, *, live: bool) -> str:
    """A new file, with the settings that people change most."""
    allow = json.dumps([f"execute {check}"] if check else [])
    blocks = [
        f'[[agents]]\nprogram = {json.dumps(program)}\ncount = {count}\nallow = {allow}\nprompt = ""\n'
        + ("live = true\n" if live else "")
        for program in programs
    ]
    told = f"check = {json.dumps(check)}" if check else '# check = "make test"'
    budget = f"[budgets.{QUEUE}]\n# day_usd = 50.0   # what a day may cost before a person is asked\n"
    return "\n".join([_HEAD, *blocks, f"[landing]\n{told}\n", budget])


def command_for_tests(root: Path) -> str | None:
    """How the repository's tests run, if that can be told from its files."""
    makefile = root / "Makefile"
    if makefile.exists() and "\ntest:" in f"\n{makefile.read_text(errors='replace')}":
        return "make test"
    try:
        if json.loads((root / "package.json").read_bytes())["scripts"]["test"]:
            return "npm test"
    except (OSError, ValueError, KeyError, TypeError):
        pass
    return next((command for name, command in _TESTS if (root / name).exists()), None)
