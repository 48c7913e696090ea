"""Draft a new `swarm.toml` for `tessera init` and `tessera team`, with comments on its main settings.

The settings come from the user's `Choices` and from what is `Detected` in the checkout. The end of the file
identifies the *forge*, the service such as GitHub that hosts the repository.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import textwrap
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, Literal, NamedTuple
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from tessera.agent_programs import TESTED
from tessera.core.errors import InvalidRequest
from tessera.core.proxies import is_loopback
from tessera.repository import config
from tessera.repository.config import DEFAULT_DAY_TOKENS, DEFAULT_DAY_USD, Forge, Landing
from tessera.repository.forges import tokens
from tessera.repository.forges.address import GITHUB
from tessera.repository.git.checkout import Checkout
from tessera.repository.languages.toolchain import Toolchain
from tessera.repository.sandbox import package_settings
from tessera.repository.sandbox.sandbox import Sandbox, SandboxUnavailable
from tessera.team.setup.detection import Detected, detect
from tessera.team.setup.mcp_config import installed_programs

_WIDTH: Final = 100
_COMMENT_COLUMN: Final = 28
_HEADER: Final = """\
# The agents that work on this repository, and how their work lands.
# program: claude, codex, opencode, gemini, or any command that speaks the Agent Client Protocol.
# Other settings for agents: model, prompt, task_usd, timeout_seconds, live, queues, fallback.
"""
_ALLOW: Final = "# Needs no approval, in addition to reading and editing the worktree."
_COMMITS: Final = ("git add", "git commit")
_CACHE: Final = "downloads"
_NO_CHECK: Final = '# Without one, you approve each change. If there are no tests, write: check = "true"'
_REVIEW: Final = """\
# [review]                  # who must approve a branch before it lands
# person = true
# program = "codex"         # a reviewer agent for every branch
# by_default = false        # do not review a change unless a reviewer is named
"""
_PROVENANCE: Final = """\
# [provenance]              # each landing's signed statement stays private, unless you publish it
# publish = true            # on the branch tessera-provenance, which is pushed if `push` is set
"""
_BUDGET: Final = f"""\
[budget]                    # for all agents and reviewers; beyond it, you are asked
# day_usd = {DEFAULT_DAY_USD}            # by default, a subscription is limited only by tokens
# day_tokens = {DEFAULT_DAY_TOKENS:_}
"""
ForgeKind = Literal["github", "gitea", "forgejo"]
PROBE_SECONDS: Final = 2.0
_KNOWN_FORGES: Final[dict[str, ForgeKind]] = {
    GITHUB: "github",
    "gitea.com": "gitea",
    "codeberg.org": "forgejo",
}
_UNSUPPORTED_FORGES: Final = re.compile(
    r"(.*\.)?(gitlab\.com|bitbucket\.org|sr\.ht|(azure|visualstudio|googlesource|amazonaws)\.com)"
)
_SCP_STYLE: Final = re.compile(r"((?:[^@/:]+@)?(?:\[[^\]/]+\]|[^@/:]+)):(?!//|:)/?(.+)")


class Choices(Struct, frozen=True):
    """The options of `tessera init`. They take precedence over detected settings."""

    programs: Mapping[str, str | None]  # the model of each program
    count: int = 2
    live: bool = False
    setup: str | None = None  # an empty string means no setup
    check: str | None = None
    into: str | None = None
    push: str | None = None
    pull_requests: bool = False
    issues: str | None = None  # a label
    command: str | None = None  # a shell command that works as an agent


class SandboxPlan(Struct, frozen=True):
    """What `tessera init` writes and reports about the sandbox."""

    is_wanted: bool = True
    backend: str | None = None  # None if the sandbox is not wanted, or does not work
    problem: str = ""  # why no backend works on this machine, and the remedies
    registry_files: tuple[str, ...] = ()  # the user's package manager settings that may hold credentials


class Draft(NamedTuple):
    """The text of a new `swarm.toml`, its parsed settings, and what they were derived from."""

    text: str
    settings: config.TeamConfig
    detected: Detected
    sandbox: SandboxPlan


def create(
    checkout: Checkout, choices: Choices, use_sandbox: bool | None, say: Callable[[str], object]
) -> Draft:
    """Detect a checkout's tools, sandbox and forge, and draft its settings. Nothing is written."""
    detected = detect(checkout)
    sandbox = plan_sandbox(use_sandbox, detected.toolchains, say)
    remote = choices.push or detected.remote
    forge = detect_forge(checkout, remote, os.environ) if remote else None
    if choices.pull_requests or choices.issues is not None:
        _require_forge(forge, remote)
    if choices.pull_requests:
        choices = replace(choices, push=remote)
    text = render(choices, detected, sandbox, forge)
    settings = config.parse(text.encode(errors="surrogateescape"), checkout.root / config.FILE)
    return Draft(text, settings, detected, sandbox)


def default_programs() -> list[str]:
    """Return the agent programs for a user who names none. Raise `InvalidRequest` if none is installed."""
    if programs := installed_programs():
        return programs
    raise InvalidRequest(
        f"no agent program found: install one of {', '.join(TESTED)}, or name another with --agent."
        " To use your own script, run `tessera init --command COMMAND`"
    )


def plan_sandbox(
    wanted: bool | None, toolchains: Sequence[Toolchain], say: Callable[[str], object]
) -> SandboxPlan:
    """Test the sandbox, unless `wanted` is False. If it is True, raise `SandboxUnavailable` on failure.

    Also find the user's package manager settings, such as `~/.npmrc`, whose credentials it would hide.
    """
    names = dict.fromkeys(name for toolchain in toolchains for name in toolchain.registry_files)
    files = tuple(f"~/{name}" for name in names if package_settings.has_credentials(Path.home() / name))
    scripts = dict.fromkeys(name for toolchain in toolchains for name in toolchain.home_scripts)
    files += tuple(f"~/{name}" for name in scripts if (Path.home() / name).exists())
    try:
        sandbox = Sandbox.open(config.Sandbox(enabled=wanted is not False), say)
    except SandboxUnavailable as error:
        if wanted:
            raise
        return SandboxPlan(problem=error.detail, registry_files=files)
    return (
        SandboxPlan(backend=sandbox.backend.name, registry_files=files)
        if sandbox
        else SandboxPlan(is_wanted=False)
    )


def _require_forge(forge: Forge | None, remote: str | None) -> None:
    """Raise `InvalidRequest` unless a forge (GitHub, Gitea or Forgejo) that uses HTTPS was found."""
    if forge and not _is_unencrypted(forge):
        return
    if forge:
        cause = f"{forge.url} does not use HTTPS, so the token would be sent unencrypted"
    elif remote:
        cause = "the remote was not recognized as GitHub, Gitea or Forgejo"
    else:
        cause = "there is no remote"
    raise InvalidRequest(
        f"cannot set up pull requests or issues automatically, because {cause}. Run `tessera init` "
        "without --pull-requests and --issues. Then edit swarm.toml: set `kind` and `url` under [forge], and "
        "add [forge.pull_requests] or [forge.issues]"
    )


def render(choices: Choices, detected: Detected, sandbox: SandboxPlan, forge: Forge | None = None) -> str:
    """Return the contents of `swarm.toml`."""
    allow = None if sandbox.backend else _allow_rules(choices, detected)
    agents = [
        _section(
            "[[agents]]",
            _setting("program", program),
            _setting("model", model),
            _setting("count", choices.count),
            _setting("live", choices.live or None),
            _ALLOW if allow else None,
            _setting("allow", allow),
        )
        for program, model in choices.programs.items()
    ]
    if choices.command is not None:
        agents.append(
            _section("[[agents]]", _setting("command", choices.command), _setting("count", choices.count))
        )
    workspace = _workspace(choices, detected) + (_download_caches(detected) if sandbox.is_wanted else "")
    landing = [_landing(choices, detected), _REVIEW, *([_forge(choices, forge)] if forge else [])]
    return "\n".join(
        [_HEADER, *agents, _sandbox(sandbox, detected.read), workspace, *landing, _PROVENANCE, _BUDGET]
    )


def _sandbox(plan: SandboxPlan, needed: Sequence[str]) -> str:
    if not plan.is_wanted:
        return _section(
            "[sandbox]",
            "# Confines agents, setup, hooks and the check to their worktree.",
            _setting("enabled", False, "agents ask instead"),
        )
    read = "your registry settings, with any credentials" if plan.registry_files else "more paths to read"
    return _section(
        "[sandbox]",
        "# Confines agents, setup, hooks and the check to their worktree, so agents need no approvals.",
        _setting("enabled", True),
        _setting("hosts", None, "besides the model and your package hosts", example=["localhost:5432"]),
        _setting("read", needed, "what the project needs outside the repository")
        if needed
        else _setting("read", None, read, example=plan.registry_files or ["~/data"]),
        _setting("write", None, "more paths to write", example=["~/output"]),
        _setting("env", None, "more variables to pass in", example=["DATABASE_URL"]),
    )


def _download_caches(detected: Detected) -> str:
    """Return the `[workspace]` settings that let all sandboxes share one package download cache."""
    names = {name: path for toolchain in detected.toolchains for name, path in toolchain.downloads.items()}
    if not names:
        return ""
    return _section(
        "# Each sandbox has its own home directory, so downloads are shared here.",
        _setting(f"caches.{_CACHE}", ""),
        *(_setting(f"env.{name}", f"${{TESSERA_CACHE_{_CACHE.upper()}}}/{names[name]}") for name in names),
    )


def _workspace(choices: Choices, detected: Detected) -> str:
    setup = detected.setup if choices.setup is None else choices.setup.strip() or None
    install = detected.install if choices.setup is None else None
    return _section(
        "[workspace]",
        "# Installs dependencies. Agents reuse its result, but the check never does." if install else None,
        _setting("install", install),
        "# Prepares each new worktree, for an agent or for the check.",
        _setting("setup", setup, example="make generate" if install else "make install"),
        _setting("copy", None, "ignored files to copy, which agents can then read", example=[".env"]),
        *(_setting(f"env.{name}", value) for name, value in detected.env.items()),
    )


def _landing(choices: Choices, detected: Detected) -> str:
    is_detected = detected.check and not choices.check
    return _section(
        "[landing]",
        "# Must pass on the merged result before a branch lands.",
        None if choices.check or detected.check else _NO_CHECK,
        *_check(choices.check or detected.check),
        *(f"# Not covered: {gap}" for gap in detected.not_covered(choices.check or detected.tests)),
        _setting("preflight", "require" if is_detected else None, "start no agent if the check cannot run"),
        _setting("timeout_seconds", 1_800, "for one run of the check"),
        _setting("into", choices.into, "the branch that work lands in"),
        _setting("branch_per_change", False, "true: commit each of a lead's changes to a new branch"),
        _setting("strategy", "squash", 'one commit per task; or "merge" or "rebase"'),
        _setting("sign", detected.signs or None, "sign the commits that land"),
        _setting("max_file_mb", 10, "reject larger files"),
        _setting("push", choices.push, "follow this remote and push each landing", example=detected.remote),
    )


def _check(check: str | Mapping[str, str] | None) -> list[str | None]:
    if not isinstance(check, Mapping):
        return [_setting("check", check, example="make test")]
    parts = (_setting(f"check.{_toml(directory)}", command) for directory, command in check.items())
    return ["# Each command runs in its project's directory.", *parts]


def _forge(choices: Choices, forge: Forge) -> str:
    connection = _section(
        _with_comment("[forge]", "the token would be sent unencrypted" if _is_unencrypted(forge) else ""),
        _setting("kind", forge.kind),
        _setting("url", forge.url),
        _setting("token_env", None, "default: the usual variables and logins", example="FORGE_TOKEN"),
    )
    pull_requests = _section(
        _with_comment("[forge.pull_requests]", "land through pull requests; needs `push` above"),
        _setting("merge", False, "true merges as soon as the branch's rules allow it"),
    )
    issues = _section(
        _with_comment("[forge.issues]", "open issues with this label become tasks"),
        _setting("label", choices.issues or "tessera"),
    )
    sections = (
        (connection, not _is_unencrypted(forge)),
        (pull_requests, choices.pull_requests),
        (issues, choices.issues is not None),
    )
    return "\n".join(text if is_enabled else textwrap.indent(text, "# ") for text, is_enabled in sections)


def _allow_rules(choices: Choices, detected: Detected) -> list[str]:
    """Return `allow` rules that let agents run tests and commit without asking.

    The rules cover the check, each `&&` part of it, other ways to run tests, `git add` and `git commit`.
    """
    landing = Landing(choices.check or detected.check)
    parts = [step.strip() for part in landing.listed_parts for step in part.command.split(" && ")]
    if any(re.search(r"""[;&|<>`$'"()\n]""", part) for part in parts):
        parts = []  # splitting at `&&` is only safe for plain commands
    commands = list(dict.fromkeys(filter(None, [*parts, *detected.test_commands, *_COMMITS])))
    needed = [name for name in commands if not any(name.startswith(f"{other} ") for other in commands)]
    patterns = [re.sub(r"[*?[]", r"[\g<0>]", name) + " *" for name in needed]
    whole = [landing.tests] if landing.tests and [landing.tests] != parts else []
    return [f"execute {pattern}" for pattern in [*whole, *patterns]]


def _section(*lines: str | None) -> str:
    return "".join(f"{line}\n" for line in lines if line)


def _setting(name: str, value: object, comment: str = "", *, example: object = None) -> str | None:
    """Format a `name = value` line for `swarm.toml`.

    If `value` is None, return a commented-out line that shows `example`, or None if there is no example.
    """
    if value is None:
        return None if example is None else _with_comment(f"# {name} = {_toml(example)}", comment)
    line = f"{name} = {_toml(value)}"
    if len(line) > _WIDTH and isinstance(value, list | tuple):
        rows = [""]
        for item in map(_toml, value):
            if rows[-1] and len(rows[-1]) + len(item) + 3 > _WIDTH:
                rows.append("")
            rows[-1] += f" {item},"
        line = "\n ".join([f"{name} = [", *rows]) + "\n]"
    return _with_comment(line, comment)


def _with_comment(line: str, comment: str) -> str:
    return f"{line + '  ':{_COMMENT_COLUMN}}# {comment}" if comment else line


def _toml(value: object) -> str:
    """Format a string, number, boolean or list as a TOML value."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


# Detecting the forge that hosts a remote. No token is sent anywhere.


class _Remote(NamedTuple):
    is_ssh: bool
    name: str  # of the host
    origin: str  # of the web pages. For SSH, this is a guess
    path: str


def detect_forge(checkout: Checkout, remote: str, env: Mapping[str, str]) -> config.Forge | None:
    """Identify the hosting service behind `remote`, a remote's name or URL. None if unsupported."""
    rewritten = checkout.git.text("ls-remote", "--get-url", "--", remote)  # applies `insteadOf`, offline
    written = checkout.git.text("config", "--get", f"remote.{remote}.url", exit_codes=(0, 1))
    # A rewritten URL can be a mirror's, and a written one can be an abbreviation.
    remotes = [parsed for url in (rewritten, written) if (parsed := _parse_remote(url))]
    for parsed in remotes:
        if forge := _recognize_forge(parsed, env):
            return forge
    if not remotes:
        return None
    parsed = _without_alias(remotes[0], env)
    if forge := _recognize_forge(parsed, env):
        return forge
    url = f"{parsed.origin}/{parsed.path}"
    if _UNSUPPORTED_FORGES.fullmatch(parsed.name) or not (guess := _forge_settings("gitea", url)):
        return None
    kind = probe_forge(guess.address.root)
    return _forge_settings(kind, url) if kind else None


def _is_unencrypted(forge: config.Forge) -> bool:
    """Return True if the forge's token would cross the network over plain HTTP.

    If so, `tessera init` leaves it to the user to enable the forge.
    """
    return forge.address.scheme == "http" and not is_loopback(urlsplit(forge.url).hostname or "")


def probe_forge(root: str) -> ForgeKind | None:
    """Detect whether the server at `root` runs Gitea, Forgejo or GitHub Enterprise.

    No token is needed, even if the server requires a login. Return None if it is not recognized.
    """
    import httpx

    from tessera.repository.forges.client import Transport
    from tessera.repository.forges.model import ForgeError

    with closing(Transport(PROBE_SECONDS)) as transport, suppress(ForgeError, httpx.InvalidURL):
        with transport.stream("GET", httpx.URL(f"{root}/api/v1/version"), {}) as response:
            start = next(response.iter_bytes(1_000), b"")
        if re.match(rb'\{\s*"version":\s*"[^"]*"\s*\}|\{\s*"message":\s*"Only signed in user', start):
            return "forgejo" if b"+gitea" in start else "gitea"
        with transport.stream("GET", httpx.URL(f"{root}/api/v3/meta"), {}) as response:
            if {"x-github-enterprise-version", "x-github-request-id"} & set(response.headers):
                return "github"
    return None


def _parse_remote(url: str) -> _Remote | None:
    """Parse a remote's URL, dropping any user name and password. Return None for a local path."""
    if scp_style := _SCP_STYLE.fullmatch(url):
        url = f"ssh://{scp_style[1]}/{scp_style[2]}"
    try:
        parts = urlsplit(url)
    except ValueError:
        return None
    name = parts.hostname
    path = parts.path.strip("/").removesuffix(".git")
    if name and parts.scheme in ("http", "https"):
        origin = f"{parts.scheme}://{parts.netloc.rpartition('@')[2].lower()}"
        return _Remote(is_ssh=False, name=name, origin=origin, path=path)
    if name and parts.scheme in ("ssh", "git+ssh", "ssh+git", "git"):
        return _over_ssh(name, path)
    return None


def _over_ssh(name: str, path: str) -> _Remote:
    name = GITHUB if name == f"ssh.{GITHUB}" else name
    origin = f"https://[{name}]" if ":" in name else f"https://{name}"
    return _Remote(is_ssh=True, name=name, origin=origin, path=path)


def _without_alias(remote: _Remote, env: Mapping[str, str]) -> _Remote:
    """Resolve a host's alias in the SSH configuration. This opens no connection."""
    if remote.is_ssh:
        with suppress(OSError, subprocess.SubprocessError):
            argv = ["ssh", "-G", "--", remote.name]
            done = subprocess.run(  # noqa: S603
                argv, env=env, input=b"", capture_output=True, timeout=PROBE_SECONDS, check=True
            )
            if name := re.search(rb"(?m)^hostname ([\w.:-]+)$", done.stdout):
                return _over_ssh(name[1].decode().lower(), remote.path)
    return remote


def _recognize_forge(remote: _Remote, env: Mapping[str, str]) -> config.Forge | None:
    return next(filter(None, (_forge_settings(kind, url) for kind, url in _forge_guesses(remote, env))), None)


def _forge_guesses(remote: _Remote, env: Mapping[str, str]) -> Iterator[tuple[ForgeKind, str]]:
    """Yield `(kind, url)` guesses for a remote's forge, from known hosts and `gh` or `tea` logins."""
    url = f"{remote.origin}/{remote.path}"
    name = remote.name.removeprefix("www.")
    if kind := "github" if name.endswith(".ghe.com") else _KNOWN_FORGES.get(name):
        yield kind, f"https://{name}/{remote.path}"
    if remote.origin.partition("://")[2] in (*tokens.gh_hosts(env), env.get("GH_HOST")):
        yield "github", url
    for login in tokens.tea_logins(env):
        if remote.is_ssh:
            hosts = filter(None, (_parse_remote(login.url), _parse_remote(f"ssh://{login.ssh_host}")))
            if any(host.name == remote.name for host in hosts):
                yield "gitea", "/".join([login.url, *remote.path.split("/")[-2:]])
        elif url.rsplit("/", 2)[0] == login.url:
            yield "gitea", url


def _forge_settings(kind: ForgeKind, url: str) -> config.Forge | None:
    try:
        return config.Forge(kind, url)
    except ValueError:
        return None
