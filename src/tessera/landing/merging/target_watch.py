"""Notice that the target branch has changed during a check, whose result can then no longer land."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.landing.merging.destinations import Base
from tessera.repository.blockers import Blocked
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.message_levels import Detail

LOCAL_POLL_SECONDS: Final = 1.0
REMOTE_POLL_SECONDS: Final = 20.0
QUIET_SECONDS_MAX: Final = 60.0
WAKE_SECONDS: Final = 0.2


class TargetWatch:
    """Watches the target's files, and delays the next check while they keep changing."""

    def __init__(self, repository: Repository, say: Callable[[str], object], runtime: Runtime) -> None:
        self._repository = repository
        self._say = say
        self._runtime = runtime
        self._losses = 0  # the checks in a row that a change has outdated
        self.quiet_seconds = 0.0  # how long the target must stay unchanged before the next check

    @contextmanager
    def watching(self, base: Base) -> Iterator[Callable[[], bool]]:
        """Yield a function that returns True once the target has other files than at `base`."""
        changed = threading.Event()
        finished = threading.Event()

        def poll() -> None:
            while not finished.wait(REMOTE_POLL_SECONDS if self._repository.remote else LOCAL_POLL_SECONDS):
                with suppress(Blocked, GitError, GitKilled, OSError):  # the landing itself reports these
                    if self._has_changed(base):
                        changed.set()

        thread = threading.Thread(target=poll, name="target-watch", daemon=True)
        thread.start()
        try:
            yield changed.is_set
        finally:
            finished.set()
            thread.join()

    def outdated(self, seconds: float) -> None:
        """Report that a change of the target has outdated a check after `seconds`."""
        target = self._repository.target
        self._losses += 1
        self._say(Detail(f"{target} has changed: merging and checking again"))
        if self._losses > 1:
            self.quiet_seconds = min(2 * seconds, QUIET_SECONDS_MAX)
            self._say(
                f"warning: nothing can land while {target} changes faster than the check runs. Pause your"
                " commits, work on another branch, or set `into` under [landing] to a branch for the agents"
            )

    def landed(self) -> None:
        """Record that a check has finished in time."""
        self._losses = 0

    def wait_for_quiet(self, base: Base, should_stop: Callable[[], bool]) -> None:
        """Wait for `quiet_seconds`, and then set it to 0. Return early if the target changes from `base`."""
        until_us = self._runtime.elapsed_us() + self.quiet_seconds * SECOND_US
        with self.watching(base) as has_changed:
            while self._runtime.elapsed_us() < until_us:
                if has_changed() or should_stop():
                    return
                self._runtime.sleep(WAKE_SECONDS)
        self.quiet_seconds = 0

    def _has_changed(self, base: Base) -> bool:
        repository = self._repository
        git = self._repository.clone.git
        if repository.remote:
            tip = repository.remote.fetch(repository.target)
        else:
            tip = repository.checkout.git.resolve(HEADS + repository.target)
        known = {base.commit, base.tip or base.commit}
        if tip is None or tip in known:
            return False
        return repository.clone.import_commit(tip) and git.tree(tip) not in map(git.tree, known)
