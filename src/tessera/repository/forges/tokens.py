"""Find the token for a forge, and keep it out of other processes' environments.

A token comes from `token_command`, an environment variable, a saved login of `gh` (GitHub) or `tea` (Gitea),
or git's credential helper.
"""

from __future__ import annotations

import re
import subprocess
import sys
import threading
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.secret_names import secrets_in_variables
from tessera.repository import config
from tessera.repository.forges.address import GITHUB, Address
from tessera.repository.forges.model import ForgeUnavailable

HELPER_SECONDS: Final = 20.0  # for `gh` or a credential helper, which may wait for a locked keyring
TOKEN_CHARS_MIN: Final = 16  # a shorter value is a placeholder, and may occur in other variables by chance
RENEWAL_US: Final = 45 * 60 * SECOND_US  # a GitHub App's token lasts an hour, and a push up to ten minutes
_VALID: Final = re.compile(r"[!-~]+")
_NO_PROMPTS: Final = {"GIT_TERMINAL_PROMPT": "0", "GIT_ASKPASS": "", "GCM_INTERACTIVE": "never"}
_GITHUB_CLOUD: Final = ("GH_TOKEN", "GITHUB_TOKEN")
_GITHUB_SERVER: Final = ("GH_ENTERPRISE_TOKEN", "GITHUB_ENTERPRISE_TOKEN")
_GITEA: Final = ("GITEA_TOKEN", "GITEA_SERVER_TOKEN")
_FORGEJO: Final = ("FORGEJO_TOKEN",)
USUAL_VARIABLES: Final = (*_GITHUB_CLOUD, *_GITHUB_SERVER, *_GITEA, *_FORGEJO)


class Token:
    """A token, and a description of where it was found."""

    def __init__(self, value: str, source: str) -> None:
        self.source = source
        self.recent = deque([value], maxlen=8)  # the current value is the last; earlier ones may still work

    @property
    def value(self) -> str:
        """The secret to send. Raise `ForgeUnavailable` if it is due for renewal, and that fails."""
        return self.recent[-1]

    def renew(self, rejected: str) -> bool:
        """Replace a value that the forge has rejected. Return True if there is now a different one."""
        return False

    def redact(self, text: str) -> str:
        """Return `text` without the token."""
        return re.sub("|".join(map(re.escape, tuple(self.recent))), "[token]", text)


class _CommandToken(Token):
    """A token that `token_command` prints. Threads that need a new one share one run of the command."""

    def __init__(self, command: str, env: Mapping[str, str], runtime: Runtime) -> None:
        self._runtime = runtime
        self._command = command
        self._env = dict(env)
        self._lock = threading.RLock()
        super().__init__(self._run(), "`token_command`")

    @property
    def value(self) -> str:
        with self._lock:
            if self._runtime.elapsed_us() - self._printed_us >= RENEWAL_US:
                self.recent.append(self._run())
            return self.recent[-1]

    def renew(self, rejected: str) -> bool:
        with self._lock:
            if self.recent[-1] == rejected:
                self.recent.append(self._run())
            return self.recent[-1] != rejected

    def _run(self) -> str:
        # In the checkout, a relative path could name a script that an agent has changed.
        value = _output(["/bin/sh", "-c", self._command], "", self._env, directory="/").strip()
        if not _VALID.fullmatch(value):  # the output is not quoted, because it may contain secrets
            raise ForgeUnavailable(
                f"`token_command` under [forge] failed: it must print only the token, and exit with code 0"
                f" within {HELPER_SECONDS:g} seconds. To see the cause, run it in the directory /"
            )
        self._printed_us = self._runtime.elapsed_us()
        return value


_by_command: Final[dict[tuple[str, Runtime], Token]] = {}  # shared by the API client, git and redaction


def variables(settings: config.Forge) -> tuple[str, ...]:
    """Return the names of the variables that may hold a forge's token. Agents must not see them.

    They include the secrets that `token_command` names, such as `$APP_PRIVATE_KEY`.
    """
    named = re.findall(r"\$\{?(\w+)", settings.token_command or "")
    secrets = (name for name in named if any(secrets_in_variables({name: "value"})))
    return tuple(dict.fromkeys(filter(None, (settings.token_env, *secrets, *USUAL_VARIABLES))))


def removed(
    settings: config.Forge | None, env: Mapping[str, str], source: Mapping[str, str]
) -> dict[str, str]:
    """Return a copy of `env` without the forge's tokens.

    Drop the variables that hold tokens, such as `GH_TOKEN`, and any other variable whose value contains a
    token. The token values are looked up in `source`, normally `os.environ`, because `env` may lack the
    original variables.
    """
    names = variables(settings) if settings else ()
    values = [value for name in names if len(value := source.get(name, "").strip()) >= TOKEN_CHARS_MIN]
    return {
        name: text
        for name, text in env.items()
        if name not in names and not any(each in text for each in values)
    }


def find(settings: config.Forge, env: Mapping[str, str], runtime: Runtime) -> Token:
    """Get the forge's token from `token_command`, the environment, saved logins or git's credential helper.

    Raise `InvalidRequest` if there is no usable token.
    """
    if command := settings.token_command:
        try:
            key = command, runtime
            return _by_command.get(key) or _by_command.setdefault(key, _CommandToken(command, env, runtime))
        except ForgeUnavailable as error:
            raise InvalidRequest(str(error)) from None
    address = settings.address
    for source, text in _candidates(settings, env):
        if value := text.strip():
            if not _VALID.fullmatch(value):
                raise InvalidRequest(
                    f"the token from {source} has a space or an invalid character: replace it"
                )
            return Token(value, source)
    names = [*filter(None, [settings.token_env]), *_variables_for_host(settings.kind, address, env)]
    log_in = f"gh auth login --hostname {address.host}" if address.is_github else "tea login add"
    variable = names[0] if names else "a variable and name it in `token_env` under [forge]"
    raise InvalidRequest(f"found no token for {address.host}: set {variable}, or run `{log_in}`")


def _candidates(settings: config.Forge, env: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield `(source, token)` for each place that may hold the forge's token, in order of priority.

    The token may be empty. `gh` and git's credential helper are run only if iteration reaches them.
    """
    address = settings.address
    if settings.token_env:
        yield settings.token_env, env.get(settings.token_env, "")
    saved = [] if address.is_github else tea_logins(env)
    for_this_host = [login.token for login in saved if _is_root(login.url, address)]
    for_other_hosts = {login.token for login in saved}.difference(for_this_host)
    for name in _variables_for_host(settings.kind, address, env):
        if env.get(name, "").strip() not in for_other_hosts:
            yield name, env.get(name, "")
    # gh, which can also be a credential helper, would return a variable's value for any host.
    helper_env = {name: value for name, value in env.items() if name not in USUAL_VARIABLES} | _NO_PROMPTS
    if address.is_github:
        yield "gh's login", _output(["gh", "auth", "token", "--hostname", address.host], "", helper_env)
    yield from (("tea's login", token) for token in for_this_host)
    request = f"url={address.root}/{address.repository}.git\n\n"
    answer = _output(["git", "-c", "credential.interactive=false", "credential", "fill"], request, helper_env)
    yield from (("git's credential helper", value) for value in re.findall(r"(?m)^password=(.*)", answer))


def _is_root(url: str, address: Address) -> bool:
    try:
        return Address.parse("gitea", f"{url}/{address.repository}") == address
    except ValueError:
        return False


def _output(argv: Sequence[str], stdin: str, env: Mapping[str, str], directory: str | None = None) -> str:
    """Run a command without a terminal and return its stdout, or an empty string on any failure."""
    try:
        return subprocess.run(  # noqa: S603
            argv,
            input=stdin.encode(),
            cwd=directory,
            env=env,
            capture_output=True,
            timeout=HELPER_SECONDS,
            start_new_session=True,
            check=True,
        ).stdout.decode(errors="replace")
    except (OSError, subprocess.SubprocessError):
        return ""


def _variables_for_host(kind: str, address: Address, env: Mapping[str, str]) -> list[str]:
    """Return the names of the environment variables that may hold a token for the host in `address`.

    A variable is skipped if a setting in `env`, such as `GH_HOST`, ties it to a different host.
    """
    gh_host = _host(env, "GH_HOST")
    is_cloud = gh_host == GITHUB or gh_host.endswith(".ghe.com")
    cloud_host = _host(env, "GITHUB_SERVER_URL") or (gh_host if is_cloud else GITHUB)
    # The host that each group of variables is for. "" stands for any host, and None for none.
    owners: dict[tuple[str, ...], str | None]
    if kind == "github":
        server_host = None if address.is_github_cloud else gh_host if not is_cloud else ""
        owners = {_GITHUB_SERVER: server_host, _GITHUB_CLOUD: cloud_host}
    else:
        gitea = _host(env, "GITEA_SERVER_URL", "GITEA_INSTANCE_URL")
        forgejo = _host(env, "FORGEJO_SERVER_URL")
        owners = (
            {_FORGEJO: forgejo, _GITEA: gitea} if kind == "forgejo" else {_GITEA: gitea, _FORGEJO: forgejo}
        )
    return [name for names, host in owners.items() if host in ("", address.host) for name in names]


def _host(env: Mapping[str, str], *names: str) -> str:
    """Return the host from the first environment variable in `names` that is set, or ""."""
    value = next(filter(None, map(env.get, names)), "").strip().lower()
    try:
        return (urlsplit(value).netloc if "://" in value else value).removesuffix(":443")
    except ValueError:
        return value


@dataclass(frozen=True)
class TeaLogin:
    """A saved login of `tea`, Gitea's command-line client."""

    url: str  # without a trailing slash
    ssh_host: str  # may include a port
    token: str = field(repr=False)


def gh_hosts(env: Mapping[str, str]) -> list[str]:
    """Return the hosts to which `gh`, GitHub's command-line client, is logged in."""
    directory = Path(env.get("GH_CONFIG_DIR") or _config_home(env, ".config") / "gh")
    return [str(host).lower() for host in _read_yaml(directory / "hosts.yml")]


def tea_logins(env: Mapping[str, str]) -> list[TeaLogin]:
    """Return the saved logins of `tea`, Gitea's command-line client, with the default first."""
    home = _config_home(env, "Library/Application Support" if sys.platform == "darwin" else ".config")
    listed = (_read_yaml(home / "tea/config.yml") or _read_yaml(_home(env) / ".tea/tea.yml")).get("logins")
    entries = [entry for entry in listed if isinstance(entry, dict)] if isinstance(listed, list) else []
    return [
        TeaLogin(*(str(entry.get(key, "")).rstrip("/") for key in ("url", "ssh_host", "token")))
        for entry in sorted(entries, key=lambda entry: entry.get("default") != "true")
    ]


def _home(env: Mapping[str, str]) -> Path:
    return Path(env.get("HOME") or Path.home())


def _config_home(env: Mapping[str, str], default: str) -> Path:
    return Path(env.get("XDG_CONFIG_HOME") or _home(env) / default)


def _read_yaml(file: Path) -> dict[Any, Any]:
    """Return the mapping in a YAML file, with scalars as strings. It is empty if the file is unusable."""
    try:
        content = file.read_bytes()
    except OSError:
        return {}
    import yaml  # slow to import

    try:
        document = yaml.load(content, yaml.BaseLoader)  # noqa: S506 - this loader creates no objects
    except yaml.YAMLError:
        return {}
    return document if isinstance(document, dict) else {}
