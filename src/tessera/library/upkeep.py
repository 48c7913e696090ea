"""The library's methods for a store as a whole. (`store.py` says how methods are.)"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from os import PathLike, fsdecode
from typing import Any, Protocol

from tessera import models
from tessera.core.errors import InvalidRequest
from tessera.core.progress import Tell, quietly


class Keeper(Protocol):
    """Who looks after a store on its own machine."""

    def verify(self, tell: Tell, roots: Sequence[str] = ()) -> models.Verified:
        """Everything that the store claims about itself, computed again."""

    def backup(self, file: str, *, force: bool, unsound: bool, tell: Tell) -> models.BackedUp:
        """A copy of the store, checked."""

    def make_topic(self) -> models.MadeTopic:
        """A topic for a role, on the network that lite claims go to."""

    def verify_topics(self, topic_id: str | None, mirror: str | None, tell: Tell) -> models.TopicsVerified:
        """The topics of lite claims, followed from their first rows and compared with the claims."""

    def new_epoch(self) -> models.Epoch:
        """From now on nothing counts that was handed out before."""


class UpkeepVerbs:
    """What a store's owner can do on its machine."""

    _door: Any

    def verify(self, *, tell: Tell = quietly, roots: Iterable[str] = ()) -> models.Verified:
        """Compute receipts, hashes, counts, chains, leases and the log again, all of one instant, while
        others work. What is wrong is in the answer. `roots` are signed roots that you kept: the receipts of
        removed tasks must still lead to them.
        """
        return self._keeper().verify(tell, list(roots))

    def backup(
        self, file: str | PathLike[str], *, force: bool = False, unsound: bool = False, tell: Tell = quietly
    ) -> models.BackedUp:
        """Copy the store into a file, as of one instant, while others work; the copy is verified before it
        gets its name. An existing file is replaced only with `force`; a store with something wrong in it is
        copied only with `unsound`. `tessera.restore` brings it back.
        """
        return self._keeper().backup(fsdecode(file), force=force, unsound=unsound, tell=tell)

    def export(
        self,
        queues: Iterable[str] | None = None,
        *,
        records: bool | None = None,
        blobs: bool | None = None,
        tell: Tell = quietly,
    ) -> Iterator[dict[str, Any]]:
        """Yield the lines of an export as dictionaries. Others may work meanwhile.

        Without `queues`, export the whole store: queues with their tasks, records, feeds, buckets, objects
        and blobs. `records=False` omits records, and `blobs=False` omits blobs and objects. With `queues`,
        export only these: `records=True` adds all records, and `blobs=True` the blobs that are referred to.

        Check the last line: `left_out` names what could not be exported, and `not_exported` counts the data
        that was not asked for or that no export contains, such as keys.
        """
        from tessera.upkeep.export_lines import exported

        is_whole = queues is None
        return exported(
            self,
            queues,
            records=is_whole if records is None else records,
            blobs=is_whole if blobs is None else blobs,
            tell=tell,
        )

    def import_lines(
        self, lines: Iterable[Mapping[str, Any]], *, tell: Callable[[int], None] = lambda lines: None
    ) -> models.Imported:
        """Import the lines of an export. Ids, receipts and idempotency keys stay; what is there already stays
        as it is, so an import that was cut short is begun again. Its queues give no leases before the end.
        `tell` is called with the number of lines that are done. The import is complete only if
        `passed_over` is empty.
        """
        from tessera.upkeep.import_lines import imported

        return imported(self, lines, tell)

    def make_topic(self) -> str:
        """Make a topic on the network that lite claims go to, for a role to use; its id. Refused with
        `invalid_request` where they go to the store's own log, which makes its topics by itself.
        """
        return self._keeper().make_topic().topic_id

    def verify_topics(
        self, topic_id: str | None = None, *, mirror: str | None = None, tell: Tell = quietly
    ) -> models.TopicsVerified:
        """Follow the topics of lite claims, or one, from their first rows: recompute running hashes and
        winners, and compare every claim. The rows are read from the store's log, or from a mirror node by its
        URL. What is wrong is in the answer. `tell(topic, done, of)` hears how far it is, in rows.
        """
        return self._keeper().verify_topics(topic_id, mirror, tell)

    def _keeper(self) -> Keeper:
        keeper = getattr(self._door, "keeper", None)
        if keeper is None:
            raise InvalidRequest("this is done on the store's own machine: open its file")
        return keeper()
