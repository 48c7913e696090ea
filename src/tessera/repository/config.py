"""The schema of `swarm.toml`: which agents work on a repository, and how their work is merged.

A setting that is absent has its safe value.

Each class is one section of the file. Work *lands* when it is merged into the target branch, a *forge* is a
hosting service such as GitHub, and a *lead* is the agent that the user talks to.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from pathlib import Path
from typing import Annotated, Final, Literal, NamedTuple

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from tessera.core.documents.decoding_errors import expected
from tessera.core.documents.toml_documents import parse_toml
from tessera.core.errors import InvalidRequest
from tessera.core.models import EffectClass, Name
from tessera.core.names import CODING_QUEUE, TEAM_QUEUE
from tessera.core.text.text_decoding import decoded
from tessera.repository.forges.address import Address
from tessera.repository.permissions import hosts
from tessera.repository.permissions.rules import Rules

FILE: Final = "swarm.toml"
DEFAULT_DAY_USD: Final = 20.0
DEFAULT_DAY_TOKENS: Final = 50_000_000  # most tokens are cached input
DEFAULT_QUEUE: Final = CODING_QUEUE
ANSWER_WAIT_SECONDS: Final = 60.0  # how long an agent keeps running while its permission question is open
_NETWORK_CHOICES: Final = 'Must be "packages", "open", "none" or a list of hosts, such as ["pypi.org"]'
_BLOCK_NAME: Final = re.compile(r"[a-z0-9][a-z0-9-]{0,39}")
_SEATBELT_RULE: Final = re.compile(r"\((allow|deny)\s[^\0]*\)")
_LIKE_A_TOKEN: Final = re.compile(r"gh[opsu]_\w{30}|github_pat_\w{30}|[0-9a-f]{40}")

NonBlank = Annotated[str, Meta(pattern=r"\S")]
PositiveFloat = Annotated[float, Meta(gt=0)]
PositiveInt = Annotated[int, Meta(gt=0)]
Account = Annotated[str, Meta(min_length=1, max_length=100)]
Strategy = Literal["merge", "squash", "rebase"]


class Fallback(Struct, frozen=True, forbid_unknown_fields=True):
    """A program and model to use after a failed attempt, or when an account reaches its usage limit.

    Attributes:
        program: The agent program. Default: the `program` of the `[[agents]]` block.
        model: The model to use.
        mode: The program's permission mode.
        account: The account that this fallback runs on, for tracking usage limits.
        effort: The model's reasoning effort. Default: the block's, if the program and model are the same.
    """

    program: NonBlank | None = None
    model: NonBlank | None = None
    mode: str | None = None
    account: Account | None = None
    effort: NonBlank | None = None


class Agents(Struct, frozen=True, forbid_unknown_fields=True):
    """An `[[agents]]` block: identical agents that run one program or command.

    Attributes:
        program: `claude`, `codex`, `opencode`, `gemini`, `qwen`, or any command that implements the Agent
            Client Protocol. Set either `program` or `command`.
        command: A shell command that runs in the task's worktree, reads the prompt from standard input and
            prints its answer.
        live: Run each agent as an interactive Claude Code, Codex or opencode session in tmux.
        count: The number of concurrent agents.
        queue: A single queue, as a shorter form of `queues`.
        queues: The queues from which the agents take tasks. Default: `["tasks"]`.
        effect_classes: Take only tasks of these effect classes (allowed side effects). This is only a filter:
            it does not restrict what an agent can do. Default: all.
        prompt: Text to put before each task.
        allow: Actions to approve automatically when the sandbox is off. A rule has a kind (`execute`, `read`,
            `edit`, `fetch`, …, or `all`) and a pattern, as in `"execute make *"`.
        answer_wait_seconds: How long an agent waits for an answer after it asks for permission. After that,
            its task is set aside until the answer arrives, and other tasks proceed.
        mode: The program's permission mode, such as `acceptEdits`, `plan` or `read-only`.
        task_usd: The budget in dollars for all attempts at one task. It also covers the task's subtasks,
            so that an agent cannot get more by creating subtasks.
        task_tokens: The budget per task in tokens, for programs such as Codex that report no dollars.
        account: A name for the provider account that the agents use. When one agent hits a usage limit, all
            agents with the same account pause, or only those with its model if that alone is limited.
            Default: the program's name.
        model: The model to use, for opencode as `provider/model`. A `command` gets it as `TESSERA_MODEL`.
            Default: the program's choice.
        fallback: Other programs or models to try. Each retry of a task uses the next entry. Once the list
            runs out, retries keep using the last entry. Live sessions have no fallback.
        idle_seconds: After this long without output, an agent is listed under "Needs attention".
        timeout_seconds: The time limit for one attempt at a task, without waits for a person. At the limit,
            the agent is stopped and the attempt fails. Default: no limit.
        name: The name by which a lead chooses these agents, for example for their model. Default: the program
            and the block's position, such as `codex-2`.
        effort: The model's reasoning effort, as its program names it, such as `low` or `high`. A `command`
            gets it as `TESSERA_EFFORT`. A lead may choose another for a task. Default: the program's choice.
    """

    program: NonBlank | None = None
    command: NonBlank | None = None
    live: bool = False
    count: Annotated[int, Meta(ge=1, le=100)] = 1
    queue: Name | None = None
    queues: tuple[Name, ...] = ()
    effect_classes: tuple[EffectClass, ...] = ()
    prompt: str = ""
    allow: tuple[str, ...] = ()
    answer_wait_seconds: Annotated[float, Meta(ge=0)] = ANSWER_WAIT_SECONDS
    mode: str | None = None
    task_usd: PositiveFloat | None = None
    task_tokens: PositiveInt | None = None
    account: Account | None = None
    model: NonBlank | None = None
    fallback: tuple[Fallback, ...] = ()
    idle_seconds: PositiveFloat = 300
    timeout_seconds: PositiveFloat | None = None
    name: str | None = None
    effort: NonBlank | None = None

    def __post_init__(self) -> None:
        if self.name is not None and not _BLOCK_NAME.fullmatch(self.name):
            raise ValueError(f"`name` cannot be {self.name!r}: use up to 40 of a-z, digits and -")
        if (self.program is None) == (self.command is None):
            raise ValueError("an [[agents]] block needs either `program` or `command`, but not both")
        if self.live and self.program is None:
            raise ValueError(
                'a live session needs a `program`, such as "claude": replace `command`, or remove `live`'
            )
        if self.effort and self.live and self.program == "opencode":
            raise ValueError("a live session of opencode cannot have an `effort`: remove `effort` or `live`")
        if self.fallback and self.live:
            raise ValueError("a live session cannot have a `fallback`: remove `fallback` or `live`")
        if self.command and any(fallback.program for fallback in self.fallback):
            raise ValueError(
                "`fallback.program` is not allowed in an [[agents]] block that sets `command`:"
                " remove `fallback.program`"
            )
        Rules(self.allow)  # raises ValueError for an invalid rule

    @property
    def runs(self) -> str:
        """The `program` or `command` of this `[[agents]]` block, whichever is set."""
        return self.program or self.command or ""

    @property
    def executable(self) -> str:
        """The name of the program that this block runs, without its directory and arguments."""
        return Path(self.runs.split()[0]).name

    @property
    def is_startable(self) -> bool:
        """True if a lead may start these agents. A live session has one conversation for all its tasks."""
        return not self.live and "read" in (self.effect_classes or ("read",))

    @property
    def all_queues(self) -> list[str]:
        """The queues from which the agents of this `[[agents]]` block take tasks."""
        return list(dict.fromkeys(filter(None, (self.queue, *self.queues)))) or [DEFAULT_QUEUE]


class DailyBudget(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[budget]` section: what all of a repository's agents and reviewers may use per day (UTC).

    Attributes:
        day_usd: The dollars per day. Default: 20, which does not limit a subscription. If you set it, a
            subscription's work counts at list prices.
        day_tokens: The tokens per day. Default: 50 million, or 2.5 million for each dollar of a higher
            `day_usd`.
    """

    day_usd: PositiveFloat | None = None
    day_tokens: PositiveInt | None = None


class Budget(Struct, frozen=True, forbid_unknown_fields=True):
    """A queue's spending limits, per day (UTC) and in total. One above the default of `[budget]` replaces it.

    Attributes:
        day_usd: The dollars that the queue may spend per day.
        day_tokens: The tokens that the queue may use per day.
        usd: The dollars that the queue may spend in total.
        tokens: The tokens that the queue may use in total.
    """

    day_usd: PositiveFloat | None = None
    day_tokens: PositiveInt | None = None
    usd: PositiveFloat | None = None
    tokens: PositiveInt | None = None


class Workspace(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[workspace]` section: how a worktree is prepared for an agent or the pre-merge check.

    Attributes:
        install: A shell command that installs dependencies in `node_modules` or a virtual environment,
            before `setup`. Agents reuse its result while the manifests and lock files are the same. The
            check always runs it.
        setup: A shell command that runs whole before the agent or the check, every time. Servers that it
            starts run until teardown.
        teardown: A shell command that runs before the worktree is removed, and before setup is repeated. It
            must tolerate a partial setup.
        env: Variables for setup, agents, hooks and the check. `$X`, `${X}` and `${X:-default}` are expanded,
            and `$$` is a dollar sign.
        copy: Git-ignored files to copy from your checkout, in gitignore syntax. Patterns in a
            `.worktreeinclude` file are added. An ignored directory is searched only if a pattern names it.
        include: Patterns to use in place of those in `.worktreeinclude`. Default: that file's.
        caches: Persistent directories that all worktrees share concurrently. Each key is a cache's name.
            Its value is where to symlink the cache in the worktree, or `""` for no symlink. A variable holds
            each cache's path: `TESSERA_CACHE_` followed by the cache's name in capitals. Do not link
            `node_modules`, which `npm ci` empties.
        ports: How many free, consecutive ports each worktree leases, as `TESSERA_PORT_0`, `TESSERA_PORT_1`,
            and so on.
        timeout_seconds: The time limit of each of these commands, and of each commit hook.
    """

    setup: NonBlank | None = None
    teardown: NonBlank | None = None
    env: dict[str, str] = {}
    copy: tuple[NonBlank, ...] = ()
    caches: dict[str, str] = {}
    ports: Annotated[int, Meta(ge=0, le=1_000)] = 10
    timeout_seconds: PositiveFloat = 1_800
    include: tuple[NonBlank, ...] | None = None
    install: NonBlank | None = None

    @property
    def commands(self) -> str:
        """`install` and `setup` as one command, to show or to search. It is empty if there are none."""
        return " && ".join(filter(None, (self.install, self.setup)))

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
                    f"`caches` has an invalid symlink path {link!r} for {name!r}: use a path inside the"
                    ' worktree, such as "target", or "" for no symlink'
                )


class Sandbox(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[sandbox]` section: how agents, setup commands, hooks and the check are confined.

    Attributes:
        enabled: Whether to use the sandbox. Where none works, agents start only if this is `false`.
        backend: The mechanism. `"auto"` uses sandbox-runtime on macOS. On Linux it uses bubblewrap, or
            Landlock if bubblewrap cannot start.
        network: What commands can reach, besides an agent's model. `"packages"` allows the project's package
            registries and download hosts, and asks about others. A list allows only its hosts.
        hosts: Further hosts and ports that commands can reach, as in `["*.example.org", "localhost:5432"]`.
        read: Further paths that commands can read. A path may start with `~`, or be relative to the checkout.
        write: Further paths that commands can write.
        env: The names or globs of further variables to pass in, from your environment and from your agent
            programs' settings.
        mcp_servers: The names or globs of your MCP servers that agents get together with their credentials.
            Servers without credentials need no entry.
        wrapper: Your own launcher, such as `podman run …`, in place of a backend. An argument with `{read}`
            or `{write}` is repeated for each such path.
        seatbelt: Further rules for the Seatbelt profile on macOS, such as
            `'(allow mach-lookup (global-name "com.apple.sysmond"))'`. They override Tessera's own.
    """

    enabled: bool = True
    backend: Literal["auto", "bubblewrap", "landlock", "sandbox-runtime"] = "auto"
    network: Literal["packages", "open", "none"] | tuple[NonBlank, ...] = "packages"
    read: tuple[NonBlank, ...] = ()
    write: tuple[NonBlank, ...] = ()
    env: tuple[NonBlank, ...] = ()
    wrapper: tuple[str, ...] = ()
    hosts: tuple[NonBlank, ...] = ()
    mcp_servers: tuple[NonBlank, ...] = ()
    seatbelt: tuple[str, ...] | UnsetType = UNSET  # while it is unset, no digest of the settings has it

    def __post_init__(self) -> None:
        for entry in self.listed_hosts:
            hosts.parse(entry)
        for rule in self.seatbelt_rules:
            if not _SEATBELT_RULE.fullmatch(rule.strip()):
                raise ValueError(f"`seatbelt` has an invalid rule {rule!r}: use (allow ...) or (deny ...)")

    @property
    def seatbelt_rules(self) -> tuple[str, ...]:
        """The entries of `seatbelt`."""
        return () if self.seatbelt is UNSET else self.seatbelt

    @property
    def listed_hosts(self) -> tuple[str, ...]:
        """The entries of `hosts`, and of `network` if that is a list."""
        return (*(() if isinstance(self.network, str) else self.network), *self.hosts)


class Part(NamedTuple):
    """The command that checks one of a repository's projects, and the directory in which it runs."""

    directory: str
    command: str

    @property
    def text(self) -> str:
        """The same as a shell command for the repository's root."""
        return (
            self.command if self.directory == "." else f"(cd {shlex.quote(self.directory)} && {self.command})"
        )


class Landing(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[landing]` section: how finished branches are checked and added to the target branch.

    Attributes:
        check: The shell command that must pass, in a prepared worktree, before work lands. `tessera init`
            writes your test command. `"true"` states that there are no tests. Default: none, so each change
            waits for your approval, unless a pull request's CI or a person on the forge judges it.
            For several projects, use a table that maps each one's directory to the command to run there.
        junit: Glob patterns for the JUnit XML files that the check writes, relative to a command's directory.
            Needed only for test runners whose results Tessera cannot read directly.
        into: The target branch, which is created if it is missing. Default: the checked-out branch.
        branch_per_change: Commit each of a lead's changes to a new branch, as for a pull request, unless the
            lead names a branch. `tessera up` does not apply it to its own tasks.
        push: The name or URL of a remote to fetch the target branch from and push it to.
        force: Force-push the target branch after you rewrite its history. Only commits that were once on
            your local branch can be overwritten. Needs `push`.
        strategy: How a branch is added to the target. `tessera init` writes `"squash"`. Default: a merge
            commit named after the branch.
        timeout_seconds: The time limit of the check. Exceeding it is a failure. `tessera init` writes 1800.
        batch: The most branches that are checked together.
        preflight: What `tessera up` does if the check fails on the target: `"require"` refuses to start,
            unless you agree to the failing tests, `"warn"` explains and continues, and `"skip"` does not run
            it. A team verifies its settings unless this is `"skip"`. `tessera init` writes `"require"` for a
            check that it detected.
        sign: Whether to sign commits. A failure to sign is only a warning, unless you set `sign = true`.
            Default: git's `commit.gpgsign`.
        hooks: Whether to run `pre-commit`, `prepare-commit-msg` and `commit-msg`.
        max_file_mb: Reject files that grow beyond this many megabytes. `tessera init` writes 10.
        tick: Tick a merged task's checkbox in its Markdown plan. This cannot be combined with pull requests.
        gates: Hold back changes that weaken the check, or that add secrets or dependency directories.
    """

    check: str | dict[str, NonBlank] | None = None
    into: str | None = None
    push: NonBlank | None = None
    force: bool = False
    strategy: Strategy | None = None
    timeout_seconds: PositiveFloat = 3_600
    batch: Annotated[int, Meta(ge=1, le=100)] = 32
    preflight: Literal["require", "warn", "skip"] = "warn"
    sign: bool | None = None
    hooks: bool = True
    max_file_mb: PositiveFloat = 25
    tick: bool = False
    gates: bool = True
    junit: tuple[NonBlank, ...] = ()
    branch_per_change: bool = False

    def __post_init__(self) -> None:
        if self.force and self.push is None:
            raise ValueError('`force` needs a remote: set push = "origin" under [landing]')
        for path in (*(part.directory for part in self.listed_parts), *self.junit):
            if path.startswith("/") or ".." in path.split("/"):
                raise ValueError(f"{path!r} is outside the repository: use a relative path without `..`")

    @property
    def listed_parts(self) -> list[Part]:
        """The parts of `check`, including those that only state that there are no tests."""
        table = self.check if isinstance(self.check, dict) else {".": self.check or ""}
        return [Part(posixpath.normpath(path), command) for path, command in table.items() if command.strip()]

    @property
    def parts(self) -> list[Part]:
        """The parts of the check that run."""
        return [part for part in self.listed_parts if part.command.strip() != "true"]

    @property
    def tests(self) -> str | None:
        """The whole check as a shell command, unless it is missing or only states that there are no tests."""
        return " && ".join(part.text for part in self.parts) or None


class Review(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[review]` section: who must approve a branch before it lands.

    Attributes:
        person: Whether a person must approve. If a reviewer agent is also set, it reviews first.
        program: The reviewer agent's program, as in `[[agents]]`.
        command: A shell command that reads the prompt from standard input and prints a verdict, in place of a
            `program`.
        model: The reviewer agent's model.
        prompt: Further instructions for the reviewer agent.
        rounds: How many times the reviewer agent may request changes before a person decides.
        count: The most reviews that run concurrently.
        timeout_seconds: The time limit for reviewing one commit.
        task_usd: The budget in dollars for reviewing one commit.
        task_tokens: The budget in tokens for reviewing one commit.
        account: The account whose usage limit applies. Default: the program's name.
        by_default: Whether an agent reviews each change for which no reviewer is named. It is
            another program that is logged in, or else the author's program in a fresh conversation.
        effort: The reviewer agent's reasoning effort, as in `[[agents]]`.
    """

    person: bool = False
    program: NonBlank | None = None
    command: NonBlank | None = None
    model: NonBlank | None = None
    prompt: str = ""
    rounds: PositiveInt = 3
    count: Annotated[int, Meta(ge=1, le=100)] = 2
    timeout_seconds: PositiveFloat = 1_800
    task_usd: PositiveFloat | None = None
    task_tokens: PositiveInt | None = None
    account: Account | None = None
    by_default: bool = True
    effort: NonBlank | None = None

    def __post_init__(self) -> None:
        if self.program and self.command:
            raise ValueError("set either `program` or `command` under [review], not both")
        for_agent = (self.model, self.effort, self.prompt, self.task_usd, self.task_tokens, self.account)
        if not self.agent and any(for_agent):
            raise ValueError(
                "[review] has settings for a reviewer agent, but no reviewer: set `program` or `command`,"
                " or remove `model`, `effort`, `prompt`, `task_usd`, `task_tokens` and `account`"
            )

    @property
    def agent(self) -> Agents | None:
        """The settings of the reviewer agent, or None if there is none."""
        if not (self.program or self.command):
            return None
        shared = ("program", "command", "model", "effort", "prompt", "task_usd", "task_tokens", "account")
        return Agents(**{name: getattr(self, name) for name in shared})


class PullRequests(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[forge.pull_requests]` section: branches land through pull requests.

    Attributes:
        merge: Merge when CI has passed and the forge allows it, instead of leaving that to people.
        rounds: How many times a task may be returned to its agent to fix CI failures, comments or conflicts.
        ci: Whether to expect CI. If true, `merge` waits until at least one CI job has reported a result. Set
            it to `false` for a repository without CI.
        ignore_jobs: The names or globs of CI jobs that are neither awaited nor fixed, such as `"codecov/*"`.
            A job that the branch's rules require is never ignored.
    """

    merge: bool = False
    rounds: PositiveInt = 5
    ci: bool = True
    ignore_jobs: tuple[NonBlank, ...] = ()


class Issues(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[forge.issues]` section: create a task for each open issue that has `label`.

    Attributes:
        label: The label that marks issues for the agents.
        queue: The queue for their tasks. Default: the first queue.
    """

    label: NonBlank
    queue: Name | None = None


class Forge(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[forge]` section: the service that hosts the repository.

    Attributes:
        kind: The forge's software.
        url: The URL of the repository's web page.
        token_env: The name of the environment variable that holds the token. If unset, Tessera tries standard
            variables such as `GH_TOKEN`, then saved `gh`, `tea` and git credentials.
        token_command: A shell command that prints the token, for one that expires, such as a GitHub App's. It
            runs again every 45 minutes, and when the forge rejects the token. It runs outside the sandbox, in
            the directory `/`, and must not use files of the repository, which agents can change.
        trusted: Extra accounts whose issues and comments are passed to agents. Accounts with push access are
            always trusted.
        poll_seconds: How often to poll the forge for changes.
        pull_requests: Land through pull requests. Needs `push` under `[landing]`.
        issues: Take tasks from issues.
    """

    kind: Literal["github", "gitea", "forgejo"]
    url: NonBlank
    token_env: NonBlank | None = None
    trusted: tuple[NonBlank, ...] = ()
    poll_seconds: PositiveFloat = 30
    pull_requests: PullRequests | None = None
    issues: Issues | None = None
    token_command: NonBlank | None = None

    def __post_init__(self) -> None:
        Address.parse(self.kind, self.url)  # raises ValueError for an invalid URL
        if self.token_env and (not self.token_env.isidentifier() or _LIKE_A_TOKEN.match(self.token_env)):
            raise ValueError("`token_env` must be the name of an environment variable, not the token")
        if self.token_env and self.token_command:
            raise ValueError("set either `token_env` or `token_command` under [forge], not both")

    @property
    def address(self) -> Address:
        """The repository's `url`, parsed into its parts."""
        return Address.parse(self.kind, self.url)

    @property
    def is_polled(self) -> bool:
        """True if the team takes issues from the forge or opens pull requests there."""
        return self.pull_requests is not None or self.issues is not None


def uses_pull_requests(forge: Forge | None) -> bool:
    """Return True if branches land through pull requests."""
    return forge is not None and forge.pull_requests is not None


def is_judged_on_forge(forge: Forge | None) -> bool:
    """Return True if CI or a person on the forge judges each change before it lands."""
    pull_requests = forge.pull_requests if forge else None
    return pull_requests is not None and (pull_requests.ci or not pull_requests.merge)


class Provenance(Struct, frozen=True, forbid_unknown_fields=True):
    """The `[provenance]` section: publish a signed record (statement) of each merge.

    Attributes:
        publish: Whether to publish the statements. Adding the section turns publishing on.
    """

    publish: bool = True


class TeamConfig(Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of `swarm.toml`.

    Attributes:
        agents: The agents to run. At least one block is required.
        workspace: How worktrees are prepared.
        landing: The merge queue.
        sandbox: What agents and their commands can access.
        review: Who must approve a branch.
        forge: Issues and pull requests.
        provenance: Signed records of merges.
        budget: The repository's daily budget.
        budgets: Further limits, by queue. `team-agents` is the queue of the agents that a lead starts.
        port: The port of the web UI; 0 picks a free one. Default: `TESSERA_PORT` or 8787, if it is free.
    """

    agents: Annotated[tuple[Agents, ...], Meta(min_length=1)]
    workspace: Workspace = Workspace()
    landing: Landing = Landing()
    sandbox: Sandbox = Sandbox()
    review: Review = Review()
    forge: Forge | None = None
    provenance: Provenance = Provenance(publish=False)
    budget: DailyBudget = DailyBudget()
    budgets: dict[Name, Budget] = {}
    port: Annotated[int, Meta(ge=0, le=65_535)] | None = None

    def __post_init__(self) -> None:
        if len(self.named_blocks) < len(self.agents):
            raise ValueError("two [[agents]] blocks have the same name: change the `name` of one")

    @property
    def named_blocks(self) -> dict[str, Agents]:
        """The `[[agents]]` blocks by name."""
        numbered = enumerate(self.agents, start=1)
        return {block.name or f"{block.executable}-{number}": block for number, block in numbered}

    @property
    def queues(self) -> list[str]:
        """All queues from which agents take tasks, without duplicates."""
        return list(dict.fromkeys(queue for block in self.agents for queue in block.all_queues))


def read(path: Path) -> TeamConfig:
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


def parse(content: bytes, path: Path) -> TeamConfig:
    """Parse the contents of a `swarm.toml`. Raise `InvalidRequest`, naming `path`, if they are invalid."""
    try:
        settings = msgspec.convert(parse_toml(decoded(content)), TeamConfig)
    except (msgspec.ValidationError, ValueError) as error:
        detail, setting = expected(error, TeamConfig)
        detail = _NETWORK_CHOICES if setting == "sandbox.network" else detail
        raise InvalidRequest(": ".join(filter(None, (str(path), setting, detail)))) from None
    for queue in settings.budgets:
        if queue not in (*settings.queues, TEAM_QUEUE):
            raise InvalidRequest(
                f"{path}: [budgets.{queue}]: no agents work on a queue of that name. Correct the name,"
                " or add it to `queues` under [[agents]]"
            )
    forge = settings.forge
    if forge is not None:
        if forge.pull_requests and not settings.landing.push:
            raise InvalidRequest(f'{path}: pull requests need a remote: set push = "origin" under [landing]')
        if forge.pull_requests and settings.landing.tick:
            raise InvalidRequest(
                f"{path}: `tick` cannot be used with pull requests, because every pull request would edit"
                " the same plan file and conflict. Remove `tick` from [landing]"
            )
        if forge.issues and forge.issues.queue not in (None, *settings.queues):
            raise InvalidRequest(
                f"{path}: [forge.issues]: no agents work on the queue {forge.issues.queue}. Correct `queue`,"
                " or add that name to `queues` under [[agents]]"
            )
    return settings
