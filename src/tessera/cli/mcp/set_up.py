"""`tessera mcp install --queue`: set up a repository so that its agents work off a queue, or undo that.

Every step can be repeated, so running the command again completes a set-up that was interrupted.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import click
from msgspec.structs import replace

from tessera.cli.common import options
from tessera.cli.common.agent_files import confirm
from tessera.cli.mcp import project_files, set_up_record
from tessera.cli.mcp.config_files import joining_entry, start_command
from tessera.cli.mcp.set_up_record import Installed, SetUp
from tessera.core.documents import agent_files
from tessera.core.errors import InvalidRequest
from tessera.core.limits import LEASE_SECONDS_MAX
from tessera.core.locations import repository_store
from tessera.core.locations.repository_store import Repository
from tessera.core.locations.store_paths import DEFAULT_STORE, is_file, path_of
from tessera.core.models import decode
from tessera.wake.gita import gita_entries, gita_registry

CRASHES_MAX: Final = 5  # with this setting, a sleeping laptop or a reboot costs a task no attempt
_NEXT: Final = """\
This repository is set up. Start or restart an agent in it, and add a task from another terminal:
  {start}
  tessera enqueue {queue} "What does this repository do?" --wait"""


class _Step(NamedTuple):
    """A change, and how it is shown beforehand."""

    shown: str
    run: Callable[[], object]


class Request(NamedTuple):
    """The options of `tessera mcp install` that a set-up uses."""

    client: str
    name: str
    settings: Path | None
    yes: bool
    emit: Any


def current_repository() -> Repository:
    """Return the repository of the current directory. Raise `InvalidRequest` if there is none."""
    repository = repository_store.repository_of(Path.cwd())
    if repository is None:
        raise InvalidRequest(
            "--queue sets up a git repository: change to one that you own, or run `git init`"
        )
    return repository


def install(request: Request, queues: list[str], url: str, key_file: str | None, *, wide: bool) -> None:
    """Set up the current repository. `url` is the value of `--store`."""
    repository = current_repository()
    url = _store_to_record(repository, url)
    key = key_file and options.read_key(key_file)
    entry = joining_entry(request.client, url, key_file, request.name, queues, wide=wide)
    client = request.client
    name = request.name
    before = set_up_record.read(repository)
    paths = (
        [request.settings.absolute()]
        if request.settings
        else project_files.files(client, repository, os.environ)
    )
    earlier = before.server(client, name)
    files = list(dict.fromkeys([*(earlier.files if earlier else ()), *map(str, paths)]))
    installed = Installed(client, name, queues, files, settings=request.settings is not None)
    registration = _edit(
        gita_registry.registry_path(),
        lambda: gita_entries.with_repository(gita_registry.registry_path(), repository.main)[0],
    )
    after = SetUp(
        [*(each for each in before.servers if each != earlier), installed],
        before.registered or bool(registration),
    )
    steps = [*_store_steps(repository, url, key, queues), *registration]
    for path in paths:
        steps += _edit(path, partial(project_files.text_with, client, path, repository, name, entry))
    own_file = project_files.CHECKOUT_FILES.get(client)
    if own_file and not request.settings and not (repository.main / own_file).exists():
        steps += _exclusion(client, repository, excludes=True)
    _ask(steps, request)
    set_up_record.write(repository, after)
    _run(steps)
    advice = _NEXT.format(start=start_command(client, name), queue=queues[0])
    request.emit({"paths": list(map(str, paths)), "changed": bool(steps), "queues": queues}, advice)


def is_installed(client: str, name: str) -> bool:
    """Return True if the current repository was set up with this server."""
    repository = repository_store.repository_of(Path.cwd())
    return repository is not None and set_up_record.read(repository).server(client, name) is not None


def remove(request: Request) -> None:
    """Undo the set-up of one server. The store stays, and commands still find it."""
    repository = current_repository()
    client = request.client
    name = request.name
    before = set_up_record.read(repository)
    installed = before.server(client, name)
    if installed is None:
        request.emit({"paths": [], "changed": False}, f"This repository is not set up for {client}.")
        return
    others = [each for each in before.servers if each != installed]
    current = project_files.files(client, repository, os.environ)  # the repository may have moved
    paths = [path for path in dict.fromkeys([*map(Path, installed.files), *current]) if path.exists()]
    steps: list[_Step] = []
    for path in paths:
        steps += _edit(path, partial(project_files.text_with, client, path, repository, name, None))
    if client in project_files.CHECKOUT_FILES and all(each.client != client for each in others):
        steps += _exclusion(client, repository, excludes=False)
    if before.registered and not others:
        registry = gita_registry.registry_path()
        steps += _edit(registry, partial(gita_entries.without_repository, registry, repository.main))
    _ask(steps, request)
    _run(steps)
    set_up_record.write(repository, replace(before, servers=others))
    kept = options.without_password(repository_store.recorded(repository) or "the store")
    request.emit(
        {"paths": list(map(str, paths)), "changed": True},
        f"Removed. Restart any running {client}. Tasks, results and records stay in {kept}.",
    )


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


def _store_steps(repository: Repository, url: str, key: str | None, queues: list[str]) -> list[_Step]:
    """Return the steps that record the store and define the missing queues."""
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

    steps = [_Step(f"Define the queue {', '.join(missing)}.", define)] if missing else []
    if repository_store.recorded(repository) != url:
        shown = f"Use the store {options.without_password(url)} in this repository and its worktrees."
        if (
            is_file(url)
            and Path(url).is_relative_to(repository.root)
            and repository.state not in Path(url).parents
        ):
            shown += " It is in the checkout, where `git clean` can delete it."
        steps.append(_Step(shown, partial(repository_store.record, repository, url)))
    return steps


def _exclusion(client: str, repository: Repository, *, excludes: bool) -> list[_Step]:
    text = partial(project_files.exclude_text, client, repository, excludes=excludes)
    return _edit(project_files.exclude_file(repository), text)


def _edit(path: Path, new_text: Callable[[], str]) -> list[_Step]:
    """Return the step that changes a file, if it would change.

    The text is computed again for writing, because a running agent may save the file while the user reads.
    """

    def write() -> None:
        text = new_text()
        if text in ("", "{}\n") and not path.is_symlink():
            has_own_directory = path.parent.name in (".codex", ".opencode")
            agent_files.remove(path, path.parent.parent if has_own_directory else path.parent)
        else:
            agent_files.write(path, text)

    difference = agent_files.difference(path, new_text())
    return [_Step(difference, write)] if difference else []


def _ask(steps: list[_Step], request: Request) -> None:
    for step in steps:
        click.echo(step.shown, err=True)
    if steps and not request.yes:
        confirm("Make these changes?")


def _run(steps: list[_Step]) -> None:
    for step in steps:
        step.run()
