"""Find out which login an agent program will use, and so who pays, and report one that does not work."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from tessera.agent_programs import PROGRAMS, claude, opencode
from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.codex import CODEX
from tessera.agent_programs.record import Settings, is_on, table
from tessera.changes.problems import Kind, kind_of
from tessera.core.account_errors import AccountError
from tessera.core.names import TEAM_QUEUE
from tessera.repository import blockers
from tessera.repository.processes import program_settings
from tessera.repository.sandbox.sandbox import DENIAL_HINT
from tessera.worker import Context

_KEY: Final = "ANTHROPIC_API_KEY"
_KEY_END_CHARS: Final = 20  # by which Claude Code remembers a key
_IN_SANDBOX: Final = (
    f"{DENIAL_HINT} With a cloud provider, a proxy or the macOS Keychain, follow the warning that"
    " `{command}` prints."
)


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
    seen = program_settings.variables(program, settings, {**environ, **withheld(executable, environ)})
    if program is CLAUDE:
        return _of_claude(settings, seen)
    return _of_codex(settings, seen) if program is CODEX else _of_opencode(settings, seen, model)


def withheld(executable: str, environ: Mapping[str, str]) -> dict[str, str]:
    """Return variables that blank a key that the user has declined, which headless Claude Code would use."""
    if executable != CLAUDE.name or not environ.get(_KEY):
        return {}
    declined = table(claude_state(environ), "customApiKeyResponses").get("rejected") or ()
    return {_KEY: ""} if environ[_KEY].strip()[-_KEY_END_CHARS:] in declined else {}


def claude_state(environ: Mapping[str, str]) -> Settings:
    """Return the content of the user's `.claude.json`."""
    config = CLAUDE.config_directory(environ)
    directory = config if environ.get(CLAUDE.config_variable) else config.parent
    return program_settings.read_file(directory / claude.STATE_FILE)


def _of_claude(settings: Settings, environ: Mapping[str, str]) -> Login:
    """Follow Claude Code's order of precedence."""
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
    """opencode has free models, so it always works."""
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
    for asked in context.handover.questions:
        if asked.answered_at is None and kind_of(asked) is Kind.PROGRAM:
            blockers.withdraw(context.store, asked)
