"""Work out the changes that set up a repository for agent programs, or undo that, without making them.

Every change can be repeated, so planning and applying again completes a set-up that was interrupted.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import click
from msgspec.structs import replace

from tessera.cli.common import options
from tessera.cli.mcp import project_files, user_commands
from tessera.core.documents import agent_files
from tessera.core.errors import InvalidRequest
from tessera.core.limits import LEASE_SECONDS_MAX
from tessera.core.locations import repository_store
from tessera.core.locations.store_paths import DEFAULT_STORE, is_file, path_of
from tessera.core.models import decode
from tessera.team.setup import mcp_config, permission_rules, set_up_record
from tessera.wake.gita import gita_entries, gita_registry

CRASHES_MAX: Final = 5  # with this setting, a sleeping laptop or a reboot costs a task no attempt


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


def plan_installation(
    repository: repository_store.Repository,
    clients: Sequence[str],
    queues: list[str],
    url: str,
    key_file: str | None = None,
    *,
    name: str = "tessera",
    settings: Path | None = None,
    wide: bool = False,
    allows_tools: bool = False,
) -> Plan:
    """Plan to make `clients` join `queues`. `url` comes from the running command's `options.takes_url`.

    With `allows_tools`, they call the tools without a permission dialog, and ask before they run a command
    that decides for the user. That stays so until the set-up is removed.
    """
    url = _store_to_record(repository, url)
    key = key_file and options.read_key(key_file)
    before = set_up_record.read(repository)
    registry = gita_registry.registry_path()
    registration = _edit(registry, lambda: gita_entries.with_repository(registry, repository.main)[0])
    changes = [*_store_changes(repository, url, key, queues), *registration]
    servers = [each for each in before.servers if each.name != name or each.client not in clients]
    all_paths: list[Path] = []
    excluded: list[str] = []
    warnings: list[str] = []
    for client in dict.fromkeys(clients):
        earlier = before.server(client, name) or set_up_record.Installed(client, name, queues, [])
        paths = (
            [settings.absolute()] if settings else project_files.project_files(client, repository, os.environ)
        )
        all_paths += paths
        files = list(dict.fromkeys([*earlier.files, *map(str, paths)]))
        installed = replace(earlier, queues=queues, files=files, settings=settings is not None)
        installed = replace(installed, allows_tools=allows_tools or earlier.allows_tools)
        entry = mcp_config.joining_entry(client, url, key_file, name, queues, wide=wide)
        if wide and _is_ready(installed, "codex"):  # it asks only about the wide set's destructive tools
            entry["default_tools_approval_mode"] = "approve"
        for path in paths:
            changes += _edit(path, partial(_text_with, installed, path, repository, entry))
        own_file = None if settings else set_up_record.CHECKOUT_FILES.get(client)
        if client == "claude" and installed.allows_tools:
            own_file = permission_rules.FILE
            file = repository.main / own_file
            if permission_rules.is_claude_file_tracked(repository.main):
                start = mcp_config.start_command(client, name)
                warnings.append(
                    f"{file} is tracked by git, so the tools are not allowed in it: run `{start}`. "
                    "To be asked before it answers for you, "
                    f"put {permission_rules.CLAUDE_ASK_RULES[0]} in permissions.ask"
                )
            else:
                found = permission_rules.claude_settings_before(file, name)
                installed = replace(installed, before_permission=found or installed.before_permission)
                changes += _edit(file, partial(permission_rules.claude_text_with, file, name))
        if own_file and not (repository.main / own_file).exists():
            excluded.append(client)
        servers.append(installed)
    changes += _exclusion(excluded, repository, excludes=True)

    def apply() -> None:
        set_up_record.write(repository, set_up_record.SetUp(servers, before.registered or bool(registration)))
        _run(changes)

    return Plan(changes, all_paths, apply, warnings)


def plan_removal(
    repository: repository_store.Repository, clients: Sequence[str], *, name: str = "tessera"
) -> Plan:
    """Plan to undo the set-up of those `clients` that have one. The store stays."""
    before = set_up_record.read(repository)
    removed = [each for each in before.servers if each.name == name and each.client in clients]
    others = [each for each in before.servers if each not in removed]
    changes: list[Change] = []
    all_paths: list[Path] = []
    for installed in removed:
        current = project_files.project_files(
            installed.client, repository, os.environ
        )  # the repository may have moved
        paths = [path for path in dict.fromkeys([*map(Path, installed.files), *current]) if path.exists()]
        all_paths += paths
        for path in paths:
            changes += _edit(path, partial(_text_without, installed, path, repository, others))
        if _is_ready(installed, "claude") and not permission_rules.is_claude_file_tracked(repository.main):
            file = repository.main / permission_rules.FILE
            asks = any(_is_ready(each, "claude") for each in others)
            text = partial(permission_rules.claude_text_without, file, name, installed.before_permission)
            changes += _edit(file, partial(text, keeps_asking=asks), blank=())
    unused = _with_excluded_files(removed) - _with_excluded_files(others)
    changes += _exclusion(sorted(unused), repository, excludes=False)
    if before.registered and not others:
        registry = gita_registry.registry_path()
        changes += _edit(registry, partial(gita_entries.without_repository, registry, repository.main))

    def apply() -> None:
        _run(changes)
        set_up_record.write(repository, replace(before, servers=others))

    return Plan(changes, all_paths, apply)


def _with_excluded_files(servers: list[set_up_record.Installed]) -> set[str]:
    """Return the clients for which the set-up may have added a file to the checkout."""
    return {
        each.client for each in servers if each.allows_tools or each.client in set_up_record.CHECKOUT_FILES
    }


def _text_with(
    installed: set_up_record.Installed,
    path: Path,
    repository: repository_store.Repository,
    entry: mcp_config.Entry,
) -> str:
    text = project_files.project_text_with(installed.client, path, repository, installed.name, entry)
    return user_commands.opencode_text_with(text) if _is_ready(installed, "opencode") else text


def _text_without(
    installed: set_up_record.Installed,
    path: Path,
    repository: repository_store.Repository,
    others: list[set_up_record.Installed],
) -> str:
    text = project_files.project_text_with(installed.client, path, repository, installed.name, None)
    if installed.client != "opencode" or any(_is_ready(each, "opencode") for each in others):
        return text
    return user_commands.opencode_text_without(text)


def _is_ready(installed: set_up_record.Installed, client: str) -> bool:
    """Return True for a server that was set up for `client` with `allows_tools`."""
    return installed.client == client and installed.allows_tools


def _store_to_record(repository: repository_store.Repository, url: str) -> str:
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


def _store_changes(
    repository: repository_store.Repository, url: str, key: str | None, queues: list[str]
) -> list[Change]:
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


def _exclusion(
    clients: list[str], repository: repository_store.Repository, *, excludes: bool
) -> list[Change]:
    text = partial(project_files.exclude_text, clients, repository, excludes=excludes)
    return _edit(project_files.exclude_file(repository), text) if clients else []


def _edit(
    path: Path, new_text: Callable[[], str | None], blank: Sequence[str] = ("", "{}\n")
) -> list[Change]:
    """Return the change to a file, if it would change. It is deleted if its text becomes None or `blank`.

    The text is computed again for writing, because a running agent may save the file while the user reads.
    """

    def write() -> None:
        text = new_text()
        if text in (None, *blank) and not path.is_symlink():
            has_own_directory = path.parent.name in (".codex", ".opencode") or path.match(
                str(permission_rules.FILE)
            )
            agent_files.remove(path, path.parent.parent if has_own_directory else path.parent)
        else:
            agent_files.write(path, "{}\n" if text is None else text)

    difference = agent_files.difference(path, new_text() or "")
    return [Change(difference, write, path)] if difference else []


def _run(changes: list[Change]) -> None:
    for change in changes:
        change.run()
