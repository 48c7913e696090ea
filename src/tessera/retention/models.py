"""How long things are kept, what removal would take, and the proof of what was there."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from tessera.core.limits import INTEGER_MAX, RETENTION_DAYS_MAX, RETENTION_DAYS_MIN
from tessera.core.models import Answer, KnownId, Model, NameOrAll

Leaves = Annotated[int, Meta(ge=1, le=INTEGER_MAX)]
What = Literal["tasks", "outputs", "events", "items", "records", "objects"]
Days = Annotated[float, Meta(ge=RETENTION_DAYS_MIN, le=RETENTION_DAYS_MAX)]


class SetRetention(Model, frozen=True):
    """How many days to keep things of one sort, by the name of their queue, feed, store or bucket; `*` is
    each that has no term of its own. Null keeps them for good.
    """

    what: What
    name: NameOrAll
    days: Days | None = None


class AskExpired(Model, frozen=True):
    """The same as a question: what a term would remove now."""

    what: What
    name: NameOrAll
    days: Days


class Term(Answer, frozen=True):
    """How many days things of one sort are kept; null is for good. `removed` counts those that went."""

    what: What
    name: str
    days: float | None
    set_at: str | None
    removed: int


class Retention(Answer, frozen=True):
    """Every term, and the tree that holds the receipts of removed tasks: how many leaves it has, its signed
    root and the public key to check it with. Both are null until a task was removed.
    """

    terms: list[Term]
    receipts: int
    signed_root: str | None
    public_key: str | None


class Expired(Answer, frozen=True):
    """How many things a term would remove now at most, and since when the oldest of them is there. Those
    that something unfinished needs stay until it has ended.
    """

    what: What
    name: str
    days: float
    number: int
    oldest_at: str | None


class Removed(Answer, frozen=True):
    """How many things were removed; with `more` there are others, for the next call."""

    removed: int
    more: bool


class RemovedRef(Model, frozen=True):
    """Names a task that was removed, and the root to prove it by."""

    task_id: KnownId
    size: Leaves | None = None  # how many leaves an earlier root is of, as its second line says; today's


class KeptReceipt(Answer, frozen=True):
    """One result of a removed task, or its end where that was none: then `sha256` is null. `proof` leads from
    its `leaf` to the root of the tree.
    """

    fencing_token: int
    state: str
    at: str
    sha256: str | None
    leaf: int
    proof: list[str]


class RemovedTaskView(Answer, frozen=True):
    """What stays of a removed task, and what proves it: the signed root of the tree, and the public key."""

    task_id: str
    queue: str
    kind: str
    removed_on: str
    receipts: list[KeptReceipt]
    size: int
    signed_root: str
    public_key: str
