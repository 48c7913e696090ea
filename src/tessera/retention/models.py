"""Request and response models for data retention."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta

from tessera.core.limits import INTEGER_MAX, RETENTION_DAYS_MAX
from tessera.core.models import Answer, KnownId, Model, NameOrAll

RETENTION_DAYS_MIN: Final = 0  # 0 removes items as soon as they have ended

Leaves = Annotated[int, Meta(ge=1, le=INTEGER_MAX)]
What = Literal["tasks", "outputs", "transcripts", "events", "items", "records", "objects"]
Days = Annotated[float, Meta(ge=RETENTION_DAYS_MIN, le=RETENTION_DAYS_MAX)]


class SetRetention(Model, frozen=True):
    """A request to set how long one type of data is kept.

    `what` is the type of data, such as `tasks`. `days` is the retention period, or null to keep the data
    forever.

    `name` is the queue, feed, record store or bucket that holds the data, such as the queue `builds`. Use `*`
    to set the default for that type of data. The initial default is 30 days for transcripts, and forever for
    everything else.
    """

    what: What
    name: NameOrAll
    days: Days | None = None


class AskExpired(Model, frozen=True):
    """A request to preview how much a retention period would remove now."""

    what: What
    name: NameOrAll
    days: Days


class Term(Answer, frozen=True):
    """A retention period for one type of data.

    `days` is null if the data is kept forever. `removed` counts the items removed so far.
    """

    what: What
    name: str
    days: float | None
    set_at: str | None
    removed: int


class Retention(Answer, frozen=True):
    """The store's retention settings and status.

    `transcript_terms` lists the retention periods for transcripts, and `terms` lists all other retention
    periods.

    When a task is removed, the hashes of its results are kept in a Merkle tree. `receipts` counts the tree's
    entries. `signed_root` is the tree's signed root hash, and `public_key` verifies the signature. Both are
    null while the tree is empty.
    """

    terms: list[Term]
    receipts: int
    signed_root: str | None
    public_key: str | None
    transcript_terms: list[Term] = []


class Expired(Answer, frozen=True):
    """A preview of what a retention period would remove now.

    `number` is how many items are older than the period. Fewer may be removed, because data is kept while an
    unfinished task needs it. `oldest_at` is the time of the oldest item.
    """

    what: What
    name: str
    days: float
    number: int
    oldest_at: str | None


class Removed(Answer, frozen=True):
    """The result of `remove_expired`: how many expired tasks, events and other items it deleted.

    If `more` is true, call `remove_expired` again to delete the rest.
    """

    removed: int
    more: bool


class RemovedRef(Model, frozen=True):
    """A request for the receipts of a task that retention has removed, and for their Merkle proofs."""

    task_id: KnownId
    size: Leaves | None = None  # leaf count of an earlier root (its second line); default: the current root


class KeptReceipt(Answer, frozen=True):
    """The hash of a removed task's result, with a proof that the hash has not changed.

    `sha256` is the hash. It is null if this receipt records only how the task ended, for example by
    cancellation.

    The store keeps these receipts in a signed Merkle tree. `leaf` is this receipt's index in the tree, and
    `proof` lists the hashes needed to recompute the tree's root.
    """

    fencing_token: int
    state: str
    at: str
    sha256: str | None
    leaf: int
    proof: list[str]


class RemovedTaskView(Answer, frozen=True):
    """What remains of a task after retention has deleted it.

    `receipts` holds the hashes of the task's results. Each comes with a proof that it belongs to the Merkle
    tree whose root hash is in `signed_root`. `public_key` verifies that root's signature.
    """

    task_id: str
    queue: str
    kind: str
    removed_on: str
    receipts: list[KeptReceipt]
    size: int
    signed_root: str
    public_key: str
