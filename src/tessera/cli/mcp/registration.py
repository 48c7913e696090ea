"""Register Tessera's tools with a repository's agent programs, for `tessera team` and `mcp install --queue`.

Every change can be repeated, so planning and applying again completes a set-up that was interrupted.

A client is an agent program, such as `claude`, and a server is Tessera's entry in that program's MCP
settings. A lead is a client that may use the tools without asking, in order to direct other agents. `wide`
selects all tools instead of the core set. The repository is also added to the registry of gita, a tool that
names repositories, where the wake service looks it up.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Collection, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import click
from msgspec.structs import replace

from tessera.agent_programs import TESTED
from tessera.cli.common import options
from tessera.cli.common.agent_files import confirm
from tessera.core.documents import agent_files
from tessera.core.errors import InvalidRequest
from tessera.core.limits import LEASE_SECONDS_MAX
from tessera.core.locations import repository_store
from tessera.core.locations.repository_store import Repository
from tessera.core.locations.store_paths import DEFAULT_STORE, is_file, path_of
from tessera.core.models import decode
from tessera.team.setup import mcp_config, set_up_record
from tessera.team.setup.mcp_config import installed_programs, start_command
from tessera.team.setup.set_up_record import Installed
from tessera.wake import gita

_NEXT: Final = """\
This repository is set up. Start or restart an agent in it, and add a task from another terminal:
  {start}
  tessera enqueue {queue} "What does this repository do?" --wait"""
SERVER: Final = "tessera"
QUEUE: Final = "jobs"  # for the tasks of agents that are already running
CRASHES_MAX: Final = 5  # with this setting, a sleeping laptop or a reboot costs a task no attempt


class Request(NamedTuple):
    """The options of `tessera mcp install` that a set-up uses."""

    client: str
    name: str
    settings: Path | None
    yes: bool
    emit: Any


def current_repository(reason: str = "--queue sets up a git repository") -> Repository:
    """Return the repository of the current directory. Without one, raise `InvalidRequest` with `reason`."""
    repository = repository_store.repository_of(Path.cwd())
    if repository is None:
        raise InvalidRequest(f"{reason}: change to one that you own, or run `git init`")
    return repository


def install(request: Request, queues: list[str], url: str, key_file: str | None, *, wide: bool) -> None:
    """Set up the current repository. `url` is the value of `--store`."""
    client = request.client
    name = request.name
    plan = _plan_installation(
        current_repository(), client, queues, url, key_file, name=name, settings=request.settings, wide=wide
    )
    _ask_and_apply(plan, request)
    start = start_command(client, name).replace("--standalone", "--standalone  # and send it any message")
    advice = _NEXT.format(start=start, queue=queues[0])
    request.emit(
        {"paths": list(map(str, plan.paths)), "changed": bool(plan.changes), "queues": queues}, advice
    )


def is_installed(client: str, name: str) -> bool:
    """Return True if the current repository was set up with this server."""
    repository = repository_store.repository_of(Path.cwd())
    return repository is not None and set_up_record.read(repository).server(client, name) is not None


def remove(request: Request) -> None:
    """Undo the set-up of one server. The store stays, and commands still find it."""
    repository = current_repository()
    client = request.client
    installed = set_up_record.read(repository).server(client, request.name)
    if installed is None:
        request.emit({"paths": [], "changed": False}, f"This repository is not set up for {client}.")
        return
    plan = _plan_removal(repository, installed)
    _ask_and_apply(plan, request)
    kept = options.without_password(repository_store.recorded(repository) or "the store")
    request.emit(
        {"paths": list(map(str, plan.paths)), "changed": True},
        f"Removed. Restart any running {client}. Tasks, results and records stay in {kept}.",
    )


def _ask_and_apply(plan: Plan, request: Request) -> None:
    for change in plan.changes:
        click.echo(change.shown, err=True)
    if plan.changes and not request.yes:
        confirm("Make these changes?")
    plan.apply()


class Pending(NamedTuple):
    """What `install_leads` would do."""

    files: list[Path]
    new_clients: list[str]
    warnings: list[str]


def choose_leads(repository: Repository, programs: list[str], *, is_set_up: bool) -> list[str]:
    """Return the programs to set up: those named, or else those of the last run, or else all installed."""
    allowed = [server.client for server in _servers(repository) if server.allows_tools]
    if is_set_up and allowed and not programs:
        return [name for name in TESTED if name in allowed]
    if missing := [name for name in programs if not shutil.which(name.split()[0] if name.strip() else name)]:
        raise InvalidRequest(f"{missing[0]!r} is not installed, or not in the PATH")
    installed = installed_programs()
    if not installed:
        raise InvalidRequest(
            f"no program that can lead was found: install one of {', '.join(TESTED)}."
            " To use your own script as an agent, without a lead, run `tessera init --command COMMAND`"
        )
    return [name for name in programs if name in TESTED] or installed


def pending_for_leads(repository: Repository, clients: list[str], url: str, key_file: str | None) -> Pending:
    """Work out the changes, without making them."""
    plans = [_plan_for_lead(repository, client, url, key_file) for client in clients]
    files = [change.path or repository.state for plan in plans for change in plan.changes]
    known = {server.client for server in _servers(repository)}
    warnings = [warning for plan in plans for warning in plan.warnings]
    return Pending(list(dict.fromkeys(files)), [name for name in clients if name not in known], warnings)


def install_leads(repository: Repository, clients: list[str], url: str, key_file: str | None) -> None:
    """Give the tools to each client, and allow it to use them."""
    for client in clients:
        _plan_for_lead(repository, client, url, key_file).apply()


def remove_leads(repository: Repository, added: Collection[str], url: str, key_file: str | None) -> None:
    """Undo `install_leads`. A client that is not in `added` was set up before, and gets that set-up back."""
    for installed in _servers(repository):
        if not installed.allows_tools:
            continue
        is_wide = mcp_config.has_all_tools(installed, repository)
        _plan_removal(repository, installed).apply()
        if installed.client not in added:
            _plan_like(repository, installed, url, key_file, is_wide=is_wide, allows_tools=False).apply()


def _servers(repository: Repository) -> list[Installed]:
    return [server for server in set_up_record.read(repository).servers if server.name == SERVER]


def _plan_for_lead(repository: Repository, client: str, url: str, key_file: str | None) -> Plan:
    servers = _servers(repository)
    fresh = Installed(client, SERVER, servers[0].queues if servers else [QUEUE], [])
    installed = next((server for server in servers if server.client == client), fresh)
    is_wide = mcp_config.has_all_tools(installed, repository)
    return _plan_like(repository, installed, url, key_file, is_wide=is_wide, allows_tools=True)


def _plan_like(
    repository: Repository,
    earlier: Installed,
    url: str,
    key_file: str | None,
    *,
    is_wide: bool,
    allows_tools: bool,
) -> Plan:
    """Plan to set up a server with its `earlier` queues and settings file."""
    settings = Path(earlier.files[-1]) if earlier.settings else None
    return _plan_installation(
        repository,
        earlier.client,
        earlier.queues,
        url,
        key_file,
        settings=settings,
        wide=is_wide,
        allows_tools=allows_tools,
    )


class Change(NamedTuple):
    """A pending change: a file's diff and path, or a sentence about the store."""

    shown: str
    run: Callable[[], object]
    path: Path | None = None


class Plan(NamedTuple):
    """The pending changes of a set-up or a removal.

    Attributes:
        paths: The files with the servers' entries, whether or not they change.
        apply: Makes the changes and updates the set-up's record. Call it even if there are no changes.
        warnings: What the set-up cannot do, and the remedy.
    """

    changes: list[Change]
    paths: list[Path]
    apply: Callable[[], None]
    warnings: Sequence[str] = ()


def _plan_installation(
    repository: Repository,
    client: str,
    queues: list[str],
    url: str,
    key_file: str | None = None,
    *,
    name: str = "tessera",
    settings: Path | None = None,
    wide: bool = False,
    allows_tools: bool = False,
) -> Plan:
    """Plan to make `client` join `queues`. `url` comes from the running command's `options.takes_url`.

    With `allows_tools`, it calls the tools without a permission dialog, and asks before it runs a command
    that decides for the user. That stays so until the set-up is removed.
    """
    url = _store_to_record(repository, url)
    key = key_file and options.read_key(key_file)
    before = set_up_record.read(repository)
    registry = gita.registry_path()
    registration = _edit(registry, lambda: gita.with_repository(registry, repository.main)[0])
    changes = [*_store_changes(repository, url, key, queues), *registration]

    earlier = before.server(client, name) or Installed(client, name, queues, [])
    paths = [settings.absolute()] if settings else mcp_config.project_files(client, repository, os.environ)
    installed = replace(
        earlier,
        queues=queues,
        files=list(dict.fromkeys([*earlier.files, *map(str, paths)])),
        settings=settings is not None,
        allows_tools=allows_tools or earlier.allows_tools,
    )
    entry = mcp_config.joining_entry(client, url, key_file, name, queues, wide=wide)
    if wide and _allows_tools(installed, "codex"):  # it asks only about the wide set's destructive tools
        entry["default_tools_approval_mode"] = "approve"
    for path in paths:
        changes += _edit(path, partial(_text_with, installed, path, repository, entry))

    warnings = []
    checkout_file = None if settings else set_up_record.CHECKOUT_FILES.get(client)
    if _allows_tools(installed, "claude"):
        checkout_file = mcp_config.CLAUDE_FILE
        file = repository.main / checkout_file
        if mcp_config.is_claude_file_tracked(repository.main):
            start = start_command(client, name)
            warnings.append(
                f"{file} is tracked by git, so the tools are not allowed in it: run `{start}`. "
                "To be asked before it answers for you, "
                f"put {mcp_config.CLAUDE_ASK_RULES[0]} in permissions.ask"
            )
        else:
            original = mcp_config.claude_settings_before(file, name)
            installed = replace(installed, before_permission=original or installed.before_permission)
            changes += _edit(file, partial(mcp_config.claude_text_with, file, name))
    if checkout_file and not (repository.main / checkout_file).exists():
        changes += _exclusion(client, repository, excludes=True)
    servers = [*_other_servers(before, client, name), installed]

    def apply() -> None:
        set_up_record.write(repository, set_up_record.SetUp(servers, before.registered or bool(registration)))
        _run(changes)

    return Plan(changes, paths, apply, warnings)


def _plan_removal(repository: Repository, installed: Installed) -> Plan:
    """Plan to undo the set-up of one server. The store stays."""
    client = installed.client
    before = set_up_record.read(repository)
    others = _other_servers(before, client, installed.name)
    current = mcp_config.project_files(client, repository, os.environ)  # the repository may have moved
    paths = [path for path in dict.fromkeys([*map(Path, installed.files), *current]) if path.exists()]
    changes: list[Change] = []
    for path in paths:
        changes += _edit(path, partial(_text_without, installed, path, repository, others))
    if _allows_tools(installed, "claude") and not mcp_config.is_claude_file_tracked(repository.main):
        file = repository.main / mcp_config.CLAUDE_FILE
        keeps_asking = any(_allows_tools(server, "claude") for server in others)
        text = partial(mcp_config.claude_text_without, file, installed.name, installed.before_permission)
        changes += _edit(file, partial(text, keeps_asking=keeps_asking), blank=())
    is_shared = any(server.client == client and _may_have_added_file(server) for server in others)
    if _may_have_added_file(installed) and not is_shared:
        changes += _exclusion(client, repository, excludes=False)
    if before.registered and not others:
        registry = gita.registry_path()
        changes += _edit(registry, partial(gita.without_repository, registry, repository.main))

    def apply() -> None:
        _run(changes)
        set_up_record.write(repository, replace(before, servers=others))

    return Plan(changes, paths, apply)


def _other_servers(set_up: set_up_record.SetUp, client: str, name: str) -> list[Installed]:
    return [server for server in set_up.servers if (server.client, server.name) != (client, name)]


def _may_have_added_file(installed: Installed) -> bool:
    """Return True if a server's set-up may have added a file to the checkout, which git then ignores."""
    return installed.allows_tools or installed.client in set_up_record.CHECKOUT_FILES


def _text_with(
    installed: Installed,
    path: Path,
    repository: Repository,
    entry: mcp_config.Entry,
) -> str:
    text = mcp_config.project_text_with(installed.client, path, repository, installed.name, entry)
    return mcp_config.opencode_text_with(text) if _allows_tools(installed, "opencode") else text


def _text_without(
    installed: Installed,
    path: Path,
    repository: Repository,
    others: list[Installed],
) -> str:
    text = mcp_config.project_text_with(installed.client, path, repository, installed.name, None)
    if installed.client != "opencode" or any(_allows_tools(each, "opencode") for each in others):
        return text
    return mcp_config.opencode_text_without(text)


def _allows_tools(installed: Installed, client: str) -> bool:
    """Return True for a server that was set up for `client` with `allows_tools`."""
    return installed.client == client and installed.allows_tools


def _store_to_record(repository: Repository, url: str) -> str:
    """Return the store's URL or real path. Raise `InvalidRequest` if commands would keep using another."""
    if click.get_current_context().get_parameter_source("url") is click.core.ParameterSource.DEFAULT:
        location = (
            os.path.realpath(url) if os.path.exists(url) else repository_store.default_location(repository)
        )
    else:
        location = path_of(url) if is_file(url) else url
    for file in (Path.cwd() / DEFAULT_STORE, repository.root / DEFAULT_STORE):
        if file.exists() and os.path.realpath(file) != location:
            raise InvalidRequest(
                f"{file} would take precedence over {options.without_password(location)} in its directory: "
                f"move that file away, or set up the repository with --store {file}"
            )
    return location


def _store_changes(repository: Repository, url: str, key: str | None, queues: list[str]) -> list[Change]:
    """Return the changes that record the store and define the missing queues."""
    from tessera.core.canonical_json import strict_json
    from tessera.models import DefineQueue

    for queue in queues:
        decode(strict_json({"name": queue}), DefineQueue)  # rejects an invalid name before anything changes
    existing = set[str]()
    if not is_file(url) or os.path.exists(url):
        with options.opened(url, key, makes=True) as store:
            existing = {queue.name for queue in store.queues()}
    missing = [queue for queue in queues if queue not in existing]

    def define() -> None:
        repository.state.mkdir(exist_ok=True)
        with options.opened(url, key, makes=True) as store:
            for queue in missing:
                store.define_queue(queue, lease_seconds=LEASE_SECONDS_MAX, max_crashes=CRASHES_MAX)

    changes = [Change(f"Define the queue {', '.join(missing)}.", define)] if missing else []
    if repository_store.recorded(repository) != url:
        shown = f"Use the store {options.without_password(url)} in this repository and its worktrees."
        if (
            is_file(url)
            and Path(url).is_relative_to(repository.root)
            and repository.state not in Path(url).parents
        ):
            shown += " It is in the checkout, where `git clean` can delete it."
        changes.append(Change(shown, partial(repository_store.record, repository, url)))
    return changes


def _exclusion(client: str, repository: Repository, *, excludes: bool) -> list[Change]:
    """Return the change that adds a client's file to git's exclude list, or removes it."""
    text = partial(mcp_config.exclude_text, client, repository, excludes=excludes)
    return _edit(mcp_config.exclude_file(repository), text)


def _edit(
    path: Path, new_text: Callable[[], str | None], blank: Sequence[str] = ("", "{}\n")
) -> list[Change]:
    """Return the change to a file, if it would change. It is deleted if its text becomes None or `blank`.

    The text is computed again for writing, because a running agent may save the file while the user reads.
    """

    def write() -> None:
        text = new_text()
        if text in (None, *blank) and not path.is_symlink():
            is_claudes = path.match(str(mcp_config.CLAUDE_FILE))
            has_own_directory = is_claudes or path.parent.name in (".codex", ".opencode")
            agent_files.remove(path, path.parent.parent if has_own_directory else path.parent)
        else:
            agent_files.write(path, "{}\n" if text is None else text)

    difference = agent_files.difference(path, new_text() or "")
    return [Change(difference, write, path)] if difference else []


def _run(changes: list[Change]) -> None:
    for change in changes:
        change.run()
