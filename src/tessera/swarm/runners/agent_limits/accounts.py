"""Keep agents from using an LLM provider account until its usage limit resets."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from tessera.core.errors import Forbidden, NotFound, ScopeDenied, TesseraError
from tessera.core.limits import SECOND_US, WORKER_PAUSE_SECONDS_MAX
from tessera.core.operations.paging import all_pages
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import instant_us
from tessera.library import Tessera
from tessera.swarm.runners.agent_limits.approvals import QUEUE

_PREFIX: Final = "account:"


class Accounts:
    """Pauses LLM provider accounts and reports which are paused. Pauses apply to all workers."""

    def __init__(self, store: Tessera, runtime: Runtime) -> None:
        self._store = store
        self._runtime = runtime
        self._own_pauses: dict[str, int] = {}  # used if the API key cannot access the shared pauses

    def paused(self) -> dict[str, float]:
        """Return the accounts that are paused now, each with the seconds until its pause ends."""
        try:
            pauses = {account: end_us for account, (end_us, _) in account_pauses(self._store).items()}
        except (Forbidden, NotFound):
            pauses = dict(self._own_pauses)
        now_us = self._runtime.now_us()
        return {
            account: (end_us - now_us) / SECOND_US for account, end_us in pauses.items() if end_us > now_us
        }

    def pause(self, account: str, seconds: float, reason: str) -> bool:
        """Pause an account for `seconds`. Return True if it was not already paused.

        An existing pause is never shortened.
        """
        remaining = self.paused().get(account, 0)
        if remaining >= seconds:
            return False
        self._own_pauses[account] = self._runtime.now_us() + int(seconds * SECOND_US)
        pause = partial(self._store.pause_starts, QUEUE, resource=_PREFIX + account, reason=reason)
        with suppress(TesseraError):  # only this worker pauses
            try:
                pause(seconds)
            except ScopeDenied:  # a worker's key may only pause briefly; the limit is then detected again
                pause(WORKER_PAUSE_SECONDS_MAX)
        return not remaining


def account_pauses(store: Tessera) -> dict[str, tuple[int, str]]:
    """Map each paused LLM provider account to the time when agents may use it again, and the reason.

    Times are in microseconds since the epoch, and may be in the past.
    """
    used = [usage for page in all_pages(store.limits, QUEUE) for usage in page.used]
    return {
        limit.resource.removeprefix(_PREFIX): (instant_us(limit.paused_until), limit.reason or "")
        for limit in used
        if limit.resource and limit.paused_until
    }
