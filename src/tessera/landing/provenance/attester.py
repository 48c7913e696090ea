"""Sign and publish a provenance statement for each merge.

The unsigned statement is saved to an outbox directory before the merge task ends, so a crash cannot lose it.
If signing or publishing fails, the merge still completes and the failed step is retried later.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

import msgspec

from tessera.changes.stored import Landed
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.atomic_write import write_atomically
from tessera.core.system.file_lock import locked
from tessera.core.times.timestamps import rfc3339_uncached
from tessera.landing.merging.candidate import Candidate
from tessera.landing.provenance import archive, facts, keys, signing
from tessera.repository.blockers import Blocked, Kind
from tessera.repository.config import FILE
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository

RETRY_SECONDS: Final = 60
_OUTBOX: Final = "tessera-statements"  # in the checkout's git directory, which `down --undo` keeps


class Attester:
    """Saves, signs and publishes a provenance statement for each merge that a merge worker makes."""

    def __init__(
        self, repository: Repository, say: Callable[[str], object], runtime: Runtime, *, publishes: bool
    ) -> None:
        """Set up the signing of a provenance statement (an audit record) for each merge.

        With `publishes`, the statements are pushed to the remote's `tessera-provenance` branch. If
        `repository` has no remote, they go to a local branch of that name.
        """
        self._repository = repository
        self._git = repository.checkout.git
        self._outbox = repository.checkout.git_dir / _OUTBOX
        self._say = say
        self._runtime = runtime
        self._publishes = publishes
        self._lock = threading.Lock()
        self._has_pushed = False
        self._last_warning = ""
        self._retry_at_us: int | None = 0  # at first, because an earlier process may have left work

    def record(self, candidate: Candidate, landed: Landed) -> None:
        """Save the provenance statement for a merge, then try to sign and publish it.

        Raise `Blocked` if the statement cannot be saved.
        """
        if landed.is_uncommitted:  # no commit of the user's history is concerned
            return
        now = rfc3339_uncached(self._runtime.now_us())
        try:
            statement = facts._statement_for(self._repository, candidate, landed, now)
            if statement is None:
                return
            self._outbox.mkdir(exist_ok=True)
            file = self._outbox / archive.file_name(landed.landed, statement.predicate.task.id)
            write_atomically(file, msgspec.json.encode(statement))
        except (GitError, OSError) as error:
            message = f"the work has landed as {landed.landed[:12]}, but its statement cannot be saved"
            raise Blocked(Kind.SETUP, f"{message}: {error}") from error
        with self._lock:
            if file.exists():  # otherwise another thread of the batch has dealt with it
                self._flush()

    @property
    def is_due(self) -> bool:
        """True if signing or publishing may be unfinished, and it is time for the next attempt."""
        retry_at_us = self._retry_at_us
        return retry_at_us is not None and self._runtime.elapsed_us() >= retry_at_us

    def retry(self) -> None:
        """Sign and publish the provenance statements left over from a failure or an earlier process.

        Do nothing unless a retry is due.
        """
        with self._lock:
            if self.is_due:
                self._flush()

    def _flush(self) -> None:
        step = "sign"
        self._retry_at_us = None
        try:
            with locked(self._repository.clone.state / "provenance.lock"):
                self._sign()
                step = "publish"
                self._publish()
        except (GitError, GitKilled, InvalidRequest, OSError) as error:
            self._retry_at_us = self._runtime.elapsed_us() + RETRY_SECONDS * SECOND_US
            warning = (
                f"warning: cannot {step} the provenance of landed work. Tessera retries every"
                f" {RETRY_SECONDS} seconds, and when it starts again: {error}"
            )
            if warning != self._last_warning:
                self._say(warning)
            self._last_warning = warning
        else:
            self._last_warning = ""

    def _sign(self) -> None:
        files = sorted(self._outbox.glob("*.json"))
        if not files:
            return
        secret = keys.private_key()
        signed = {file: signing.sign(file.read_bytes(), secret) for file in files}
        copies = {file.stem + archive.PORTABLE: signing.without_key_id(signed[file]) for file in files}
        archive.add(self._git, {file.name: signed[file] for file in files} | copies)
        for file in files:
            file.unlink(missing_ok=True)

    def _publish(self) -> None:
        if not self._publishes or not self._git.resolve(archive.REF):
            return
        remote = self._repository.remote
        if remote is None:
            is_new = archive.update_branch(self._git)
        else:
            is_new = not self._has_pushed and remote.fetch(archive.BRANCH) is None
            archive.push(self._git, remote, self._runtime)
            self._has_pushed = True
        if is_new:
            branch = f"{archive.BRANCH} on {remote.label}" if remote else archive.BRANCH
            self._say(
                f"created the branch {branch}, for signed records of landings (see [provenance] in {FILE})"
            )
