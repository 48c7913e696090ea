"""Build the command lines that start an agent program interactively in tmux, and its helper processes."""

from __future__ import annotations

import glob
import json
import os
import shlex
import site
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from tessera import core
from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.codex import CODEX
from tessera.agent_programs.opencode import INLINE_SETTINGS, OPENCODE
from tessera.agent_programs.record import table
from tessera.repository.git.checkout import Checkout
from tessera.repository.permissions.paths import PROTECTED
from tessera.repository.permissions.rules import TOOL_SERVER
from tessera.repository.processes import program_settings
from tessera.repository.sandbox.backend import PYTHON
from tessera.repository.sandbox.policy import Access
from tessera.repository.workspace import agent_settings
from tessera.team.agents.live import claude_hook
from tessera.team.agents.live.inbox import STATUS_LINE
from tessera.wake.sessions.opencode import SERVER_KEY

GREETING: Final = (
    "I started this session with Tessera. It sends you my tasks as messages that begin with the words"
    " Tessera wake in brackets. Follow the instructions in each of them."
)
_CODEX_SANDBOX: Final = "workspace-write"
_OPENCODE_EDITS: Final = "edit *"  # a rule of `asking_opencode`
Command = tuple[list[str], dict[str, str]]  # a command line and its additional environment variables
_SEARCH_PATH: Final = (
    Path(core.__file__).parents[2],  # an editable installation
    Path(msgspec.__file__).parents[1],  # or one for the user
    *map(Path, site.getsitepackages()),
)
_RUN: Final = (
    "import runpy, sys; sys.path += sys.argv.pop(1).split(':');"
    " runpy.run_module(sys.argv.pop(1), run_name='__main__')"
)
MODULE_ACCESS: Final = Access(read=(Path(PYTHON[0]), Path(sys.base_prefix), *_SEARCH_PATH))


@dataclass(frozen=True)
class LaunchOptions:
    """The settings from which the command line of an interactive agent program is built."""

    checkout: Checkout
    scratch: Path
    output: Path  # a directory that the program can write to
    worktree: Path
    caches: Sequence[str]  # directories outside the worktree that builds write to
    tools: Sequence[str]  # the command of the MCP server
    environ: Mapping[str, str]  # the user's variables
    allow: Sequence[str]
    mode: str | None
    model: str | None
    is_sandboxed: bool  # in Tessera's sandbox, where nothing needs permission
    attachments: Path  # the directory with the files of the current task
    effort: str | None = None


def _claude(options: LaunchOptions) -> Command:
    """Return the command that starts Claude Code with Tessera's tools and permission hook.

    The hook approves the actions that the user has listed in `options.allow`.
    """
    if options.is_sandboxed:  # the user's `ask` rules apply in every mode, so the hook is still needed
        python = module_command(claude_hook.__name__)
        mode = options.mode or "bypassPermissions"
    else:
        python = [sys.executable, "-P", "-m", claude_hook.__name__]
        mode = options.mode or "default"
    allowed = ["all"] if options.is_sandboxed and mode != "plan" else options.allow
    hook = [*python, str(options.worktree), *allowed, f"read {glob.escape(str(options.attachments))}/*"]
    status_line = shlex.quote(str(options.output / STATUS_LINE))
    settings: dict[str, Any] = {
        "hooks": {"PermissionRequest": [{"hooks": [{"type": "command", "command": shlex.join(hook)}]}]},
        "statusLine": {"type": "command", "command": f"cat > {status_line}"},
        "disabledMcpjsonServers": ["tessera"],  # added by `tessera mcp install`; it would cause a prompt
    }
    if options.is_sandboxed:  # otherwise a session that bypasses permissions holds each wake for review
        settings |= {"crossSessionInbound": "accept", **CLAUDE.sandbox_settings}
    server = {"command": options.tools[0], "args": options.tools[1:]}
    tools = options.scratch / "tools.json"
    tools.write_text(json.dumps({"mcpServers": {TOOL_SERVER: server}}))
    return [
        "claude",
        "--settings",
        json.dumps(settings),
        "--mcp-config",
        str(tools),
        "--permission-mode",
        mode,
        "--append-system-prompt",
        GREETING,
        *CLAUDE.model_arguments(options.model),
        *(("--effort", options.effort) if options.effort else ()),
    ], CLAUDE.effort_environment(options.effort)


def _codex(options: LaunchOptions) -> Command:
    """Return the command that starts Codex with Tessera's tools and a first message.

    Tessera can send prompts only to a Codex conversation that has already begun, so the command line includes
    a greeting. Codex's daemon is disabled because it would outlive the session.
    """
    server = {
        "command": options.tools[0],
        "args": options.tools[1:],
        "default_tools_approval_mode": "approve",
    }
    fields = ", ".join(f"{name} = {json.dumps(value, ensure_ascii=False)}" for name, value in server.items())
    if options.is_sandboxed:
        permissions = _codex_in_sandbox(options.worktree, options.mode)
    else:
        permissions = ["--sandbox", options.mode or _CODEX_SANDBOX]
        permissions += agent_settings.trust_arguments(CODEX.name, options.checkout, options.worktree)
    writable = options.caches if _CODEX_SANDBOX in permissions else ()
    return [
        "codex",
        "--no-daemon",
        *(f"--add-dir={directory}" for directory in writable),
        "--config",
        f"mcp_servers.{TOOL_SERVER}={{{fields}}}",
        *CODEX.model_arguments(options.model),
        *(("--config", f"model_reasoning_effort={json.dumps(options.effort)}") if options.effort else ()),
        *permissions,
        f"{GREETING} For now, only say that you are ready.",
    ], {}


def _codex_in_sandbox(worktree: Path, mode: str | None) -> list[str]:
    """Return the options for running Codex in Tessera's sandbox, with approval prompts turned off.

    `worktree` is marked as trusted. Codex also has a built-in sandbox, which is set to `mode`, or turned off
    if `mode` is None.
    """
    trust = f'projects={{{json.dumps(str(worktree), ensure_ascii=False)} = {{trust_level = "trusted"}}}}'
    return ["--sandbox", mode or "danger-full-access", "--ask-for-approval", "never", "--config", trust]


def fork_options(program: str, worktree: Path) -> list[str]:
    """Return the extra options that `tessera open` needs to run `program` in Tessera's sandbox.

    Only Codex needs any. They turn off Codex's own sandbox and approval prompts, which Tessera's sandbox
    replaces.
    """
    return _codex_in_sandbox(worktree, None) if program == CODEX.name else []


def _opencode(options: LaunchOptions) -> Command:
    """Return the command that starts opencode with Tessera's tools.

    opencode's HTTP server gets a password, so that other local users cannot connect to it.
    """
    password = os.environ.setdefault(SERVER_KEY, os.urandom(16).hex())
    env = dict(options.environ)
    if not options.is_sandboxed:
        env |= program_settings.asking_opencode(env, options.checkout.root, TOOL_SERVER, options.mode)
    settings = program_settings.parse(env.get(INLINE_SETTINGS, ""))
    if not options.is_sandboxed and table(settings, "permission", _OPENCODE_EDITS).get("*") == "ask":
        # Nothing approves ordinary edits here. Those outside the worktree have their own prompt.
        forms = ("{}", "{}/*", "*/{}", "*/{}/*")
        protected = [form.format(name) for name in sorted(PROTECTED) for form in forms]
        settings["permission"][_OPENCODE_EDITS] = dict.fromkeys(protected, "ask")
    if not options.is_sandboxed:
        settings["permission"]["external_directory *"] = {f"{options.attachments}/*": "allow"}
    server = {"type": "local", "command": options.tools}
    settings.setdefault("mcp", {})[TOOL_SERVER] = server
    agent = ("--agent", options.mode) if options.mode else ()
    approve = ("--auto",) if options.is_sandboxed else ()
    command = ["opencode", "--port", "0", *approve, *agent, *OPENCODE.model_arguments(options.model)]
    return command, {INLINE_SETTINGS: json.dumps(settings), SERVER_KEY: password}


COMMANDS: Final[Mapping[str, Callable[[LaunchOptions], Command]]] = {
    CLAUDE.name: _claude,
    CODEX.name: _codex,
    OPENCODE.name: _opencode,
}


def module_command(module: str) -> list[str]:
    """Return a command that runs one of Tessera's modules in a sandbox, like `python -m module`.

    The sandbox must have read access to Python and to Tessera's packages. Those paths are listed in this
    module's `MODULE_ACCESS`.

    The sandbox does not have the user's home directory or `PYTHONPATH`, so the import path is passed
    explicitly.
    """
    return [*PYTHON, "-c", _RUN, os.pathsep.join(map(str, _SEARCH_PATH)), module]
