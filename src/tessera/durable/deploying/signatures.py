"""Leave a task to a newer worker if its input was written for a newer version of its function.

An unknown field can be new, removed or misspelled, and the input does not say which. So each process that
enqueues or runs a task function notes its signature in a record, which lists the versions in the order in
which they appeared. A worker puts a task back in its queue only if a later version may understand its input
(its `brief`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

import msgspec

from tessera import models
from tessera.core.documents.plain_json import InvalidValue, plain_json
from tessera.core.errors import Forbidden, ScopeDenied, TesseraError, VersionConflict
from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.names import APP_SIGNATURES
from tessera.core.runtime import Runtime
from tessera.durable.declaration import Declaration
from tessera.durable.inputs.comparison import Inputs
from tessera.durable.validation import values
from tessera.library import Tessera
from tessera.monitoring.declarations import read_record
from tessera.queue.state.app_kinds import qualified_name
from tessera.worker import Release

DEPLOYMENT_US_MAX: Final = 24 * 3_600 * SECOND_US  # after this, the newer version counts as rolled back
VERSIONS_MAX: Final = 10
DELAY_SECONDS_MAX: Final = 60
BLIND_ATTEMPTS_MAX: Final = 8  # about four minutes, for a worker whose API key cannot read records

log = get_logger("tessera")


class UnfamiliarInput(Exception):
    """Ends a run before the function starts. Its argument is the `problem` for `Signature.release`."""


class Version(msgspec.Struct, frozen=True):
    """One version of a task function's parameters. `names` includes their fields at any depth."""

    digest: str
    names: list[str]
    since_us: int


def version_of(task: Declaration, since_us: int) -> Version:
    """Return the version of a task function's parameters."""
    parts = sorted(_parts(task.parameters.schema()))
    names = [text for _, keyword, text in parts if keyword == "name"]
    return Version(Inputs.of_data(parts).digest, names, since_us)


def is_listed(version: Version, record: str | None) -> bool:
    """Return True if the JSON of a function's record has this version."""
    try:
        return any(
            listed.digest == version.digest
            for listed in msgspec.json.decode(record or "[]", type=list[Version])
        )
    except msgspec.ValidationError:
        return False


class Signature:
    """This process's version of a task function's parameters, in one store."""

    def __init__(self, task: Declaration, store: Tessera, runtime: Runtime) -> None:
        self._task = task
        self.store = store
        self._runtime = runtime
        version = version_of(task, 0)
        self._digest = version.digest
        self._names = version.names
        self._is_published = False
        self._queues = {task.queue}  # those that need no record from `publish_in`
        self._ignored_fields: set[str] = set()  # fields for which no newer worker came
        self._warned: set[str] = set()

    def publish(self, *, is_worker: bool) -> None:
        """Add this version to the record. A worker that starts long after a newer version replaces it."""
        if is_worker or not self._is_published:
            self._write(is_worker)
            self._is_published = True

    def publish_in(self, queue: str) -> None:
        """Make the function known in a further queue, so that commands there leave its tasks alone."""
        if queue in self._queues:
            return
        value = msgspec.to_builtins([Version(self._digest, self._names, self._runtime.now_us())])
        with suppress(Forbidden, ScopeDenied, VersionConflict):
            self.store.put_record(APP_SIGNATURES, qualified_name(queue, self._task.name), value, None)
        self._queues.add(queue)

    def _write(self, is_worker: bool) -> None:
        with suppress(Forbidden, ScopeDenied):
            while True:
                versions, revision = self._read()
                others = [version for version in versions if version.digest != self._digest]
                is_known = others != versions
                if is_known and (
                    not is_worker or versions[-1].digest == self._digest or self._newer(versions)
                ):
                    return
                versions = [*others, Version(self._digest, self._names, self._runtime.now_us())]
                with suppress(VersionConflict):  # another process is starting too
                    value = msgspec.to_builtins(versions[-VERSIONS_MAX:])
                    self.store.put_record(APP_SIGNATURES, self._task.schedule_name, value, revision)
                    return

    def ignored(self, brief: Any, arguments: dict[str, Any]) -> set[str]:
        """Return the names of the fields in `brief` that were dropped when it was decoded to `arguments`."""
        has_fields = len(self._names) > len(self._task.parameters.signature.parameters)
        if has_fields and not _is_whole(brief, arguments):
            with suppress(InvalidValue):
                if dropped := set(_dropped(brief, plain_json(arguments))):
                    return dropped.intersection(_dropped(brief, plain_json(arguments, aliases=False)))
        return set()

    def release(self, lease: models.Lease, problem: InvalidValue | set[str]) -> Release | None:
        """Return a `Release` if a newer version may understand invalid input, or its ignored fields."""
        is_invalid = isinstance(problem, InvalidValue)
        names = set() if isinstance(problem, InvalidValue) else problem
        try:
            added_names = [
                Counter(other.names) - Counter(self._names) for other in self._newer(self._read()[0])
            ]
            should_wait = any(is_invalid or names & other.keys() for other in added_names)
        except TesseraError:
            should_wait = lease.attempts <= BLIND_ATTEMPTS_MAX and (
                is_invalid or not names <= self._ignored_fields
            )
        cause = str(problem) if is_invalid else f"unknown fields: {', '.join(sorted(names))}"[:200]
        if should_wait:
            reason = f"left for a worker with a newer version of {self._task.name} ({cause})"
            self._warn_once(lease, f"{reason}. Start one, or correct the input with `tessera edit`")
            return Release(delay_seconds=min(2 ** min(lease.attempts, 10), DELAY_SECONDS_MAX), reason=reason)
        if not is_invalid:
            self._ignored_fields |= names
            self._warn_once(lease, f"{self._task.name} ignores part of its input ({cause})")
        return None

    def _warn_once(self, lease: models.Lease, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            log.warning("%s: %s", lease.task_id, text)

    def _newer(self, versions: list[Version]) -> list[Version]:
        """Return the versions that were published after this one, within the last 24 hours."""
        start = next(
            (index + 1 for index, version in enumerate(versions) if version.digest == self._digest), 0
        )
        return [
            version
            for version in versions[start:]
            if self._runtime.now_us() < version.since_us + DEPLOYMENT_US_MAX
        ]

    def _read(self) -> tuple[list[Version], int | None]:
        versions, revision = read_record(self.store, APP_SIGNATURES, self._task.schedule_name, list[Version])
        return versions or [], revision


def _parts(schema: Any, path: str = "") -> Iterator[tuple[str, str, str]]:
    """Yield the names, types and choices in a JSON Schema, without its descriptions and defaults."""
    for each in schema if isinstance(schema, list) else ():
        yield from _parts(each, path)
    for keyword, part in schema.items() if isinstance(schema, dict) else ():
        if keyword == "properties":
            for name, member in part.items():
                yield path, "name", name
                yield from _parts(member, f"{path}.{name}")
        elif keyword in ("type", "enum", "const", "required"):
            yield from ((path, keyword, str(item)) for item in (part if isinstance(part, list) else [part]))
        elif keyword in ("items", "prefixItems", "anyOf", "oneOf", "allOf", "additionalProperties"):
            yield from _parts(part, path)


def refuse_misread(brief: dict[str, Any], arguments: dict[str, Any], ignored: set[str]) -> None:
    """Raise `InvalidValue` if an `ignored` field may have been meant for one that got its default."""
    for name, value in arguments.items():
        if any(getattr(part, "model_config", {}).get("extra") == "ignore" for part in values.parts_of(value)):
            continue
        for given, kept in _objects(brief[name], plain_json(value)):
            unknown = ignored.intersection(given.keys() - kept.keys())
            defaulted = kept.keys() - given.keys()
            if unknown and defaulted:
                raise InvalidValue(
                    f"the field {min(unknown)} is unknown, and {min(defaulted)} is missing. If it is "
                    "misspelled or was renamed, enqueue the task again with the right name. To ignore such "
                    'fields, use a Pydantic model with extra="ignore"'
                ).inside(name)


def _is_whole(brief: Any, arguments: dict[str, Any]) -> bool:
    """Return True if `arguments` certainly have all of `brief`. No Python code visits their items."""
    try:
        return bool(msgspec.to_builtins(arguments) == brief)
    except (TypeError, ValueError, AttributeError, RecursionError):  # such as for a Pydantic model
        return False


def _dropped(given: Any, kept: Any) -> Iterator[str]:
    """Yield the keys, at any depth, that are in `given` but not in `kept`."""
    for given_object, kept_object in _objects(given, kept):
        yield from given_object.keys() - kept_object.keys()


def _objects(given: Any, kept: Any) -> Iterator[tuple[dict[str, Any], dict[str, Any]]]:
    """Yield the objects that are at the same place in two JSON values, and differ."""
    if isinstance(given, dict) and isinstance(kept, dict) and given != kept:
        yield given, kept
        for key in given.keys() & kept.keys():
            yield from _objects(given[key], kept[key])
    elif isinstance(given, list) and isinstance(kept, list):
        for pair in zip(given, kept, strict=False):
            yield from _objects(*pair)
