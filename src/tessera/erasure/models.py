"""Request and response models for erasure."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from tessera.core.limits import INTEGER_MAX, PAGE_MAX
from tessera.core.models import Answer, Key, KnownId, Labels, Model, Name
from tessera.data.files.models import Sha256


class EraseOptions(Model, frozen=True, kw_only=True):
    """The fields that every request to erase has."""

    dry_run: bool = False
    """Report what would be erased, and change nothing."""
    purge: bool = True
    """Finish by rewriting a SQLite store's file. In a series of erasures, only the last needs to."""


class Erasure(Answer, frozen=True, kw_only=True):
    """The fields that every response to an erasure has."""

    more: bool = False
    """True if the work is not finished, and needs another request."""
    purged: bool = False
    """True if the erased bytes have left the SQLite file and its log. Always false on other engines."""
    warning: str | None = None
    """Why the SQLite file could not be purged, and what to do."""


class EraseKeys(EraseOptions, frozen=True, kw_only=True):
    """The fields that select records or objects. Give exactly one of `key`, `prefix` and `all_keys`."""

    key: Key | None = None
    prefix: Key | None = None
    all_keys: bool = False
    after: Annotated[int, Meta(ge=0, le=INTEGER_MAX)] = 0
    """The `next` of the previous response, if that had `more`."""


class EraseRecords(EraseKeys, frozen=True):
    """A request to erase records. Give exactly one of `key`, `prefix` and `all_keys`."""

    store: Name


class EraseObjects(EraseKeys, frozen=True):
    """A request to erase objects. Give exactly one of `key`, `prefix` and `all_keys`."""

    bucket: Name


class ErasedKeys(Erasure, frozen=True):
    """How many records or objects were erased, and how many versions they had."""

    erased: int = 0
    versions: int = 0
    shared: list[str] = []
    """The hashes of content that stays, because another object or a standalone blob has it. At most 1,000."""
    next: int = 0
    """If `more` is true, repeat the request with this value as `after`."""

    def plus(self, later: ErasedKeys) -> ErasedKeys:
        """Return a `later` response with this one's totals added."""
        return replace(
            later,
            erased=self.erased + later.erased,
            versions=self.versions + later.versions,
            shared=sorted({*self.shared, *later.shared})[:PAGE_MAX],
        )


class EraseBlob(EraseOptions, frozen=True):
    """A request to erase a blob."""

    sha256: Sha256


class ErasedBlob(Erasure, frozen=True):
    """The result of erasing a blob. Its content is gone only if `objects` and `tasks` are empty."""

    existed: bool
    objects: list[str]
    """Up to 100 objects that have the same content, as `BUCKET/KEY`."""
    tasks: list[str]
    """Up to 100 finished tasks whose steps have the same content."""


class RemoveQueue(EraseOptions, frozen=True):
    """A request to remove an empty queue."""

    name: Name


class RemovedQueue(Erasure, frozen=True):
    """The result of removing a queue."""

    existed: bool
    contents: dict[str, int] = {}
    """How many notes, instructions, limits and other entries the queue had when the request began."""


class EraseTasks(EraseOptions, frozen=True, kw_only=True):
    """Request for `erase_tasks`. Set either `task_ids` or `labels`."""

    task_ids: Annotated[list[KnownId], Meta(min_length=1, max_length=PAGE_MAX)] | None = None
    labels: Labels | None = None
    """Erase the tasks that have all of these labels."""
    after: Annotated[int, Meta(ge=0, le=INTEGER_MAX)] | None = None
    """The `next` of the previous response. Omit it in the first request."""


class ErasedTasks(Erasure, frozen=True, kw_only=True):
    """The result of `erase_tasks`. Only a first request reports `total`, `sample` and what stays."""

    erased: int = 0
    """The number of tasks erased, which is 0 in a dry run."""
    total: int = 0
    """The number of tasks to erase, including those of which retention has left some text."""
    sample: list[str] = []
    """The ids of a few of them."""
    related: list[str] = []
    """Up to 100 parents and dependents that stay. They may have recorded an erased task's input or result."""
    related_total: int = 0
    schedules: list[str] = []
    """The schedules with the requested labels. They stay, with their inputs, and create more tasks."""
    next: int | None = None
    """If `more` is true, repeat the request with this as `after`."""
