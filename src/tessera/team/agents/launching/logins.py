"""Find the login that an agent program will use, and keep it working in a sandbox.

The login decides who pays.

A sandboxed program gets the user's access tokens, but no single-use refresh token.
A provider may revoke a login whose refresh token is used twice, and a program's own lock does not reach
across sandboxes. So only the program itself refreshes, outside the sandbox and on the user's own directory.
Tessera runs it shortly before a token expires, and copies the new token in. Nothing is copied out.
"""

from __future__ import annotations

import base64
import json
import math
import os
import re
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final, Literal, NamedTuple

from tessera.agent_programs import PROGRAMS, claude, opencode
from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.codex import CODEX
from tessera.agent_programs.record import AgentProgram, Refresh, Settings, is_on, table
from tessera.changes.problems import Kind, kind_of
from tessera.core.account_errors import AccountError
from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.names import TEAM_QUEUE
from tessera.core.runtime import Runtime
from tessera.core.system.file_lock import locked
from tessera.repository import blockers, untrusted_files
from tessera.repository.processes import program_settings
from tessera.repository.processes.program_settings import read_file
from tessera.repository.sandbox.sandbox import DENIAL_HINT
from tessera.worker import Context

_KEY: Final = "ANTHROPIC_API_KEY"
_KEY_END_CHARS: Final = 20  # Claude Code identifies a key by its last characters
_IN_SANDBOX: Final = (
    f"{DENIAL_HINT} With a cloud provider, a proxy or the macOS Keychain, follow the warning that"
    " `{command}` prints."
)
POLL_SECONDS: Final = 0.2
REFRESH_SECONDS_MAX: Final = 120
RETRY_SECONDS: Final = (0, 15, 30, 60, 120, 600)  # the backoff, by the number of tries for one token
BYTES_MAX: Final = 1024 * 1024
LOCK: Final = ".tessera-refresh.lock"  # next to the login; it has a line for each try
_REFRESH_TOKEN: Final = re.compile(r"refresh(_?token)?", re.I)


class Login(NamedTuple):
    """A program's login. `other` is a cloud provider, a gateway, or a login that Tessera cannot see."""

    kind: Literal["subscription", "key", "other", "none"]
    text: str


_NONE: Final = Login("none", "not logged in")


def login_of(executable: str, environ: Mapping[str, str], model: str | None = None) -> Login:
    """Return the login that a program will use in the user's environment. This makes no request."""
    program = PROGRAMS.get(executable)
    if program not in (CLAUDE, CODEX, opencode.OPENCODE):
        return Login("other", "")
    settings = program_settings.read(program, environ)
    variables = program_settings.variables(program, settings, {**environ, **withheld(executable, environ)})
    if program is CLAUDE:
        return _of_claude(settings, variables)
    return _of_codex(settings, variables) if program is CODEX else _of_opencode(settings, variables, model)


def withheld(executable: str, environ: Mapping[str, str]) -> dict[str, str]:
    """Return variables that blank a key that the user has declined, which headless Claude Code would use."""
    if executable != CLAUDE.name or not environ.get(_KEY):
        return {}
    declined = table(claude_state(environ), "customApiKeyResponses").get("rejected") or ()
    return {_KEY: ""} if environ[_KEY].strip()[-_KEY_END_CHARS:] in declined else {}


def claude_state_file(environ: Mapping[str, str]) -> Path:
    """Return the path of the user's `.claude.json`."""
    config = CLAUDE.config_directory(environ)
    directory = config if environ.get(CLAUDE.config_variable) else config.parent
    return directory / claude.STATE_FILE


def claude_state(environ: Mapping[str, str]) -> Settings:
    """Return the content of the user's `.claude.json`."""
    return program_settings.read_file(claude_state_file(environ))


def _of_claude(settings: Settings, environ: Mapping[str, str]) -> Login:
    """Return Claude Code's login, following its own order of precedence."""
    if cloud := next((name for name in claude.CLOUDS if is_on(environ.get(name))), None):
        return Login("other", cloud.rpartition("_")[2].title())
    if name := next(filter(environ.get, ("ANTHROPIC_AUTH_TOKEN", _KEY)), None):
        return Login("key", f"the key in {name}")
    if settings.get("apiKeyHelper"):
        return Login("key", "the key from apiKeyHelper")
    saved = program_settings.read_file(CLAUDE.config_directory(environ) / CLAUDE.config.logins[0])
    if environ.get("CLAUDE_CODE_OAUTH_TOKEN") or saved.get("claudeAiOauth"):
        return Login("subscription", "your subscription")
    state = claude_state(environ)
    if state.get("primaryApiKey"):
        return Login("key", "its saved API key")
    return Login("other", "its login in the Keychain") if state.get("oauthAccount") else _NONE


def _of_codex(settings: Settings, environ: Mapping[str, str]) -> Login:
    settings = settings | table(settings, "profiles", str(settings.get("profile")))
    name = str(settings.get("model_provider", "openai"))
    if name != "openai" and not table(settings, "model_providers", name).get("requires_openai_auth"):
        return Login("other", f"the provider {name}")
    saved = program_settings.read_file(CODEX.config_directory(environ) / CODEX.config.logins[0])
    if environ.get("CODEX_ACCESS_TOKEN") or (saved.get("tokens") and saved.get("auth_mode") != "apikey"):
        return Login("subscription", "your subscription")
    if saved.get("OPENAI_API_KEY"):
        return Login("key", "its saved API key")
    if settings.get("cli_auth_credentials_store") in ("keyring", "auto"):
        return Login("other", "its login in the keyring")
    return Login("key", "the key in CODEX_API_KEY") if environ.get("CODEX_API_KEY") else _NONE


def _of_opencode(settings: Settings, environ: Mapping[str, str], model: str | None) -> Login:
    """Return opencode's login. It is never "none", because opencode has free models."""
    provider = str(model or settings.get("model") or "").partition("/")[0]
    saved = program_settings.read_file(opencode.DATA.path(environ) / opencode.DATA.logins[0])
    if table(saved, provider).get("type") == "oauth":
        return Login("subscription", f"your subscription with {provider}")
    return Login("other", f"the provider {provider}" if provider else "its default provider")


def repair_advice(error: AccountError, program: str, queue: str, *, is_sandboxed: bool) -> str:
    """Describe an error that waiting does not end. A lead's agents have the lead's environment."""
    has_lead = queue == TEAM_QUEUE
    lines = [error.advice(program, "the lead" if has_lead else "Tessera")]
    if is_sandboxed and error.kind == "login":
        lines.append(_IN_SANDBOX.format(command="tessera team" if has_lead else "tessera up"))
    if has_lead:
        lines.append("A fix can take two minutes to apply.")
    return "\n".join(lines)


def close_problem(context: Context) -> None:
    """Close the report that the task's agent program cannot work."""
    for question in context.handover.questions:
        if question.answered_at is None and kind_of(question) is Kind.PROGRAM:
            blockers.withdraw(context.store, question)


@contextmanager
def shared_login(
    program: AgentProgram,
    root: Path,
    environ: Mapping[str, str],
    runtime: Runtime,
    allowed_part: Callable[[Path, Settings], Settings],
) -> Iterator[None]:
    """Context manager that keeps current copies of the user's logins in a sandbox's directory `root`.

    `allowed_part` gets a login file and its content, and returns what the sandbox may have.
    """
    files = _login_files(program, environ)
    ended = threading.Event()
    copying = threading.Lock()

    def copy() -> None:
        for relative, file in files.items():
            with copying, suppress(OSError):  # the next poll tries again
                if not ended.is_set() and (login := read_file(file)):
                    allowed = allowed_part(file.absolute(), login)
                    shared = _without_refresh_tokens(allowed) if program.refresh else allowed
                    content = json.dumps(shared, indent=2).encode()
                    if content != untrusted_files.read(root, relative, BYTES_MAX):
                        untrusted_files.write(root, relative, content)

    def poll(action: Callable[[], None]) -> None:
        while files and not ended.wait(POLL_SECONDS) and threading.main_thread().is_alive():
            action()

    refresh_login(program, environ, runtime, early=False)
    copy()
    # Separate threads, because the old access token may stop working before the refreshing program exits.
    for action in (copy, lambda: refresh_login(program, environ, runtime)):
        threading.Thread(target=poll, args=[action], name="logins", daemon=False).start()  # exit waits for it
    try:
        yield
    finally:
        ended.set()
        for relative in files:
            with copying, suppress(OSError):
                untrusted_files.remove(root, relative)


def refresh_login(
    program: AgentProgram, environ: Mapping[str, str], runtime: Runtime, *, early: bool = True
) -> None:
    """Have `program` refresh the user's expired tokens, and with `early` also those that expire soon."""
    for file in _login_files(program, environ).values():
        for _ in _due_refreshes(program, file, early, runtime):
            with suppress(OSError), locked(file.with_name(LOCK), mode=0o600) as lock:
                # Another worker may have refreshed it during the wait for the lock.
                if due := next(_due_refreshes(program, file, early, runtime), None):
                    try:
                        _run_refresh(program.name, due, file, environ, lock, runtime)
                    finally:
                        os.pwrite(lock, _mark(due).encode(), os.fstat(lock).st_size)


def _login_files(program: AgentProgram, environ: Mapping[str, str]) -> dict[Path, Path]:
    """Map paths in a sandbox's directory to the user's login files."""
    return {
        Path(part.default, name): part.path(environ) / name
        for part in program.directories
        for name in part.logins
        if (part.path(environ) / name).is_file()
    }


def _due_refreshes(program: AgentProgram, file: Path, early: bool, runtime: Runtime) -> Iterator[Refresh]:
    """Yield the refreshes that a login needs, except those that have failed recently."""
    now = runtime.now_us() / SECOND_US
    tries = ""
    tried_at = 0.0
    with suppress(OSError):
        tries = file.with_name(LOCK).read_text()
        tried_at = file.with_name(LOCK).stat().st_mtime
    for refresh in program.refresh(read_file(file)) if program.refresh else ():
        seconds_left = _expiry(refresh.tokens) - now
        backoff_index = tries.count(_mark(refresh))
        if seconds_left > 0:  # always back off, or a short-lived token would be refreshed constantly
            backoff_index += 1
        backoff = RETRY_SECONDS[min(backoff_index, len(RETRY_SECONDS) - 1)]
        if seconds_left < (refresh.ahead_seconds if early else 0) and abs(now - tried_at) >= backoff:
            yield refresh


def _run_refresh(
    name: str, due: Refresh, file: Path, environ: Mapping[str, str], lock: int, runtime: Runtime
) -> None:
    """Run a refresh. The program inherits `lock`, in case it outlives this worker."""
    before = read_file(file)
    null = subprocess.DEVNULL
    env = {**environ, "PATH": os.environ.get("PATH", os.defpath), "PWD": str(file.parent), **due.env}
    with (
        TemporaryFile() as output,
        subprocess.Popen(  # noqa: S603
            [name, *due.arguments],
            cwd=file.parent,
            env=env,
            stdin=subprocess.PIPE if due.requests else null,
            stdout=output,
            stderr=null,
            start_new_session=True,
            pass_fds=[lock],
        ) as process,
    ):
        if process.stdin:
            os.write(process.stdin.fileno(), due.requests.encode())
        for _ in range(int(REFRESH_SECONDS_MAX / POLL_SECONDS)):
            runtime.sleep(POLL_SECONDS)
            if process.poll() is not None:
                break
            if process.stdin and b'"last"' in os.pread(output.fileno(), BYTES_MAX, 0):
                process.stdin.close()  # a server exits at the end of its input
        process.kill()
    if read_file(file) == before:
        get_logger(__name__).warning(
            "%s could not refresh a login in %s: start it by hand to log in", name, file
        )


def _mark(due: Refresh) -> str:
    """Return the line that records, in the lock file, one try to refresh this token."""
    return f"{_expiry(due.tokens)}\n"


def _expiry(tokens: Settings) -> float:
    """Return when an access token expires, in Unix seconds, or infinity if it needs or allows no refresh."""
    if any(value for key, value in tokens.items() if _REFRESH_TOKEN.fullmatch(key)):
        with suppress(LookupError, TypeError, ValueError):
            if at_ms := tokens.get("expiresAt") or tokens.get("expires") or tokens.get("expiry_date"):
                return float(at_ms) / 1000
            claims = str(tokens["access_token"]).split(".")[1]  # of a JSON Web Token
            return float(json.loads(base64.urlsafe_b64decode(claims + "=="))["exp"])
    return math.inf


def _without_refresh_tokens(login: Settings) -> Settings:
    """Return a copy of a login in which the refresh tokens are blank."""
    if login.get("expires") == 0:  # opencode keeps GitHub Copilot's permanent token under `refresh`
        return login
    copy = dict(login)
    for key, value in login.items():
        if isinstance(value, dict):
            copy[key] = _without_refresh_tokens(value)
        elif _REFRESH_TOKEN.fullmatch(key):
            copy[key] = ""
    return copy
