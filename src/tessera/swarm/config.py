"""The schema of `swarm.toml`: which agents work on a repository, and how their branches land.

A setting's default keeps the behavior of files that predate the setting. `tessera init` writes the values
that suit new projects.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta, Struct

from tessera.core.errors import InvalidRequest
from tessera.core.models import EffectClass, Name
from tessera.core.text_decoding import decoded
from tessera.core.toml_documents import parse_toml
from tessera.swarm.forges.address import Address
from tessera.swarm.runners.permissions import Rules
from tessera.swarm.sandbox import hosts

FILE: Final = "swarm.toml"
DEFAULT_QUEUE: Final = "tasks"
ANSWER_WAIT_SECONDS: Final = 60.0  # how long an agent keeps running while its permission question is open
_NETWORK_HINT: Final = ': use "open", "none" or a list of hosts, such as ["pypi.org", "localhost:5432"]'
_LIKE_A_TOKEN: Final = re.compile(r"gh[opsu]_\w{30}|github_pat_\w{30}|[0-9a-f]{40}")

NonBlank = Annotated[str, Meta(pattern=r"\S")]
PositiveFloat = Annotated[float, Meta(gt=0)]
PositiveInt = Annotated[int, Meta(gt=0)]
Account = Annotated[str, Meta(min_length=1, max_length=100)]
Strategy = Literal["merge", "squash", "rebase"]


class Fallback(Struct, frozen=True, forbid_unknown_fields=True):
    """A program and model to use after a failed attempt, or when an account reaches its usage limit."""

    program: NonBlank | None = None  # default: the program of the `[[agents]]` block
    model: NonBlank | None = None
    mode: str | None = None
    account: Account | None = None


class Agents(Struct, frozen=True, forbid_unknown_fields=True):
    """An `[[agents]]` block: identical agents that run one program or command."""

    program: NonBlank | None = None
    command: NonBlank | None = None
    live: bool = False
    count: Annotated[int, Meta(ge=1, le=100)] = 1
    queue: Name | None = None
    queues: tuple[Name, ...] = ()
    effect_classes: tuple[EffectClass, ...] = ()  # empty means all
    prompt: str = ""
    allow: tuple[str, ...] = ()
    answer_wait_seconds: Annotated[float, Meta(ge=0)] = ANSWER_WAIT_SECONDS
    mode: str | None = None
    task_usd: PositiveFloat | None = None
    task_tokens: PositiveInt | None = None
    account: Account | None = None
    model: NonBlank | None = None
    fallback: tuple[Fallback, ...] = ()

    def __post_init__(self) -> None:
        if (self.program is None) == (self.command is None):
            raise ValueError("set either `program` or `command`")
        if self.live and self.program is None:
            raise ValueError("a live session needs a `program`, not a `command`")
        if self.fallback and self.live:
            raise ValueError("a live session cannot have a `fallback`")
        if self.command and any(fallback.program for fallback in self.fallback):
            raise ValueError("the `fallback` of a `command` can set a `model`, but not a `program`")
        Rules(self.allow)  # raises ValueError for an invalid rule

    @property
    def runs(self) -> str:
        """The block's `program` or `command`, whichever is set."""
        return self.program or self.command or ""

    @property
    def all_queues(self) -> list[str]:
        """The queues from which these agents take tasks."""
        return list(dict.fromkeys(filter(None, (self.queue, *self.queues)))) or [DEFAULT_QUEUE]


class Budget(Struct, frozen=True, forbid_unknown_fields=True):
    """A queue's spending limits, per day (UTC) and in total. A person must approve spending more."""

    day_usd: PositiveFloat | None = None
    day_tokens: PositiveInt | None = None
    usd: PositiveFloat | None = None
    tokens: PositiveInt | None = None


class Workspace(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[workspace]` section: how a worktree is prepared for an agent or for the check."""

    setup: NonBlank | None = None
    teardown: NonBlank | None = None
    env: dict[str, str] = {}  # values may refer to other variables as ${NAME}
    copy: tuple[NonBlank, ...] = ()  # gitignore patterns, in addition to those in `.worktreeinclude`
    caches: dict[str, str] = {}  # name -> path in the worktree that links to the cache, or "" for no link
    ports: Annotated[int, Meta(ge=0, le=1_000)] = 10
    timeout_seconds: PositiveFloat = 1_800  # for `setup`, for `teardown` and for each commit hook

    def __post_init__(self) -> None:
        for name, value in self.env.items():
            if not (name.isascii() and name.isidentifier()) or "\0" in value:
                raise ValueError(f"`env` has an invalid variable {name!r}: use letters, digits and _")
            if name.startswith("TESSERA_WORKTREE"):
                raise ValueError(f"`env` cannot set {name}, because Tessera sets it")
        for name, link in self.caches.items():
            if not re.fullmatch(r"[a-z0-9][a-z0-9_-]*", name):
                raise ValueError(f"`caches` has an invalid name {name!r}: use a-z, digits, _ and -")
            parts = Path(link).parts
            if link and (not parts or link.startswith(("/", "~")) or {"..", ".git"} & set(parts)):
                raise ValueError(
                    f"the cache {name!r} cannot be linked at {link!r}: use a path inside the worktree, such"
                    ' as "target", or "" for no link'
                )


class Sandbox(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[sandbox]` section: how agents, setup commands, hooks and the check are confined."""

    enabled: bool = True
    backend: Literal["auto", "bubblewrap", "landlock"] = "auto"
    network: Literal["open", "none"] | tuple[NonBlank, ...] = "open"  # or the hosts that are reachable
    read: tuple[NonBlank, ...] = ()  # paths; they may start with ~, or be relative to the checkout
    write: tuple[NonBlank, ...] = ()
    env: tuple[NonBlank, ...] = ()  # names or globs of the variables to pass in
    wrapper: tuple[str, ...] = ()  # the user's own launcher, in place of a backend

    def __post_init__(self) -> None:
        for entry in () if isinstance(self.network, str) else self.network:
            hosts.parse(entry)


class Landing(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[landing]` section: how finished branches are checked and added to the target branch."""

    check: str | None = None
    into: str | None = None
    push: NonBlank | None = None  # the name or URL of a remote
    force: bool = False
    strategy: Strategy | None = None  # None is a merge commit with the subject "Merge BRANCH"
    timeout_seconds: PositiveFloat = 3_600  # for one run of the check
    batch: Annotated[int, Meta(ge=1, le=100)] = 32  # the most branches that are checked together
    preflight: Literal["require", "warn", "skip"] = "warn"  # how `up` treats a check that fails on the target
    sign: bool | None = None  # None follows `commit.gpgsign`, and only warns if signing fails
    hooks: bool | None = None  # None runs commit hooks, and only warns if one cannot start
    max_file_mb: PositiveFloat = 25
    tick: bool = False  # tick a landed task's box in its Markdown plan

    def __post_init__(self) -> None:
        if self.force and self.push is None:
            raise ValueError('`force` needs a remote: name the remote, as in push = "origin"')


class Review(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[review]` section: who must approve a branch before it lands."""

    person: bool = False
    program: NonBlank | None = None  # of the reviewer agent
    command: NonBlank | None = None
    model: NonBlank | None = None
    prompt: str = ""
    rounds: PositiveInt = 3  # how often the reviewer agent may request changes before a person decides
    count: Annotated[int, Meta(ge=1, le=100)] = 2  # the most reviews that run concurrently
    timeout_seconds: PositiveFloat = 1_800  # this and the budget apply to the review of one commit
    task_usd: PositiveFloat | None = None
    task_tokens: PositiveInt | None = None
    account: Account | None = None

    def __post_init__(self) -> None:
        if self.program and self.command:
            raise ValueError("set either `program` or `command`")
        if not self.agent and any((self.model, self.prompt, self.task_usd, self.task_tokens, self.account)):
            raise ValueError("these settings are for a reviewer agent: set its `program` or `command`")

    @property
    def agent(self) -> Agents | None:
        """The settings of the reviewer agent, or None if there is none."""
        if not (self.program or self.command):
            return None
        shared = ("program", "command", "model", "prompt", "task_usd", "task_tokens", "account")
        return Agents(**{name: getattr(self, name) for name in shared})


class PullRequests(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[forge.pull_requests]` section: branches land through pull requests."""

    merge: bool = False  # merge when the forge allows it, instead of leaving that to people
    rounds: PositiveInt = 5  # how often CI, comments and conflicts may send a task back
    ci: bool = True  # merge only after at least one CI job has reported


class Issues(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[forge.issues]` section: open issues with a label become tasks."""

    label: NonBlank
    queue: Name | None = None  # default: the first queue


class Forge(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[forge]` section: the service that hosts the repository."""

    kind: Literal["github", "gitea", "forgejo"]
    url: NonBlank  # of the repository's web page
    token_env: NonBlank | None = None  # the variable with the token; default: the usual places
    trusted: tuple[NonBlank, ...] = ()  # accounts whose text may reach agents, besides those that may push
    poll_seconds: PositiveFloat = 30
    pull_requests: PullRequests | None = None
    issues: Issues | None = None

    def __post_init__(self) -> None:
        Address.parse(self.kind, self.url)  # raises ValueError for an invalid URL
        if self.token_env and (not self.token_env.isidentifier() or _LIKE_A_TOKEN.match(self.token_env)):
            raise ValueError("`token_env` must be the name of an environment variable, not the token")

    @property
    def address(self) -> Address:
        """The parts of `url`."""
        return Address.parse(self.kind, self.url)

    @property
    def is_polled(self) -> bool:
        """True if the swarm takes issues from the forge or opens pull requests there."""
        return self.pull_requests is not None or self.issues is not None


def uses_pull_requests(forge: Forge | None) -> bool:
    """Return True if branches land through pull requests."""
    return forge is not None and forge.pull_requests is not None


class Provenance(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[provenance]` section: the signed statements about landings are published on a branch."""

    publish: bool = True


class Swarm(Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of `swarm.toml`."""

    agents: Annotated[tuple[Agents, ...], Meta(min_length=1)]
    workspace: Workspace = Workspace()
    landing: Landing = Landing()
    sandbox: Sandbox | None = None
    review: Review = Review()
    forge: Forge | None = None
    provenance: Provenance = Provenance(publish=False)
    budgets: dict[Name, Budget] = {}  # by queue
    port: Annotated[int, Meta(ge=0, le=65_535)] | None = None  # of the web UI; 0 picks a free one

    @property
    def queues(self) -> list[str]:
        """All queues from which agents take tasks, without duplicates."""
        return list(dict.fromkeys(queue for block in self.agents for queue in block.all_queues))


def read(path: Path) -> Swarm:
    """Read a `swarm.toml`. Raise `InvalidRequest` if the file is missing or invalid."""
    try:
        return parse(path.read_bytes(), path)
    except FileNotFoundError:
        raise InvalidRequest(f"there is no {path.name} here: run `tessera init` to create one") from None


def forge_of(root: Path) -> Forge | None:
    """Return the `[forge]` section of a checkout's `swarm.toml`, even if another section is invalid."""
    try:
        return msgspec.convert(parse_toml(decoded((root / FILE).read_bytes())).get("forge"), Forge)
    except (OSError, ValueError, msgspec.ValidationError):
        return None


def parse(content: bytes, path: Path) -> Swarm:
    """Parse the contents of a `swarm.toml`. Raise `InvalidRequest`, naming `path`, if they are invalid."""
    try:
        swarm = msgspec.convert(parse_toml(decoded(content)), Swarm)
    except (msgspec.ValidationError, ValueError) as error:
        hint = _NETWORK_HINT if str(error).endswith("`$.sandbox.network`") else ""
        raise InvalidRequest(f"{path}: {error}{hint}") from None
    for queue in swarm.budgets:
        if queue not in swarm.queues:
            raise InvalidRequest(f"{path}: [budgets.{queue}]: no agents work on a queue of that name")
    if (forge := swarm.forge) is not None:
        if forge.pull_requests and not swarm.landing.push:
            raise InvalidRequest(f'{path}: pull requests need a remote: set push = "origin" under [landing]')
        if forge.pull_requests and swarm.landing.tick:
            raise InvalidRequest(
                f"{path}: ticks would make pull requests conflict: remove `tick` from [landing]"
            )
        if forge.issues and forge.issues.queue not in (None, *swarm.queues):
            raise InvalidRequest(f"{path}: [forge.issues]: no agents work on the queue {forge.issues.queue}")
    return swarm
