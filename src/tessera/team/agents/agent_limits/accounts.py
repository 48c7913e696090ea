"""Keep agents from using an LLM provider account during a usage limit or an outage."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from tessera.core.errors import Forbidden, NotFound, ScopeDenied, TesseraError
from tessera.core.failures import provider_outages, usage_limits
from tessera.core.failures.account_errors import AccountError
from tessera.core.limits import SECOND_US, WORKER_PAUSE_SECONDS_MAX
from tessera.core.operations.paging import all_pages
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import instant_us, rfc3339
from tessera.library import Tessera
from tessera.repository.transcript import recording
from tessera.team.agents.agent_limits.approvals import QUEUE
from tessera.team.agents.launching.choices import Choice
from tessera.team.agents.turns import outages

_ACCOUNT_PREFIX: Final = "account:"


class Accounts:
    """Pauses LLM provider accounts and reports which are paused. Pauses apply to all workers."""

    def __init__(self, store: Tessera, say: Callable[[str], object], runtime: Runtime) -> None:
        self._store = store
        self._say = say
        self._outages = provider_outages.Backoff()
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

    def pause_after(self, error: AccountError | None, task_id: str, choice: Choice, agent: str) -> float:
        """Pause the account of `choice` after `agent` has failed, or only its model, and report it.

        Return the pause in seconds. It is 0 if the failure counts against the task: `error` is None, or the
        task has met outages for hours.
        """
        if error is None:
            self._outages.reset(task_id)
            return 0
        now_us = self._runtime.now_us()
        reason = recording.current().redact(error.advice(agent) if error.remedy else error.message)
        state = "has reached its account's usage limit" if error.kind == "limit" else "is paused"
        seconds = usage_limits.UNKNOWN_SECONDS
        if error.kind == "outage":
            seconds = self._outages.next_seconds(task_id)
            reason = f"{outages.OUTAGE_REASON}: {reason}"
        elif reset_us := error.reset_us(now_us):
            seconds = (reset_us - now_us) / SECOND_US
        scope = choice.scope_of(error)
        if error.is_for_model:
            reason += "\nAgents with other models continue."
        reason += f"\nTo end the pause sooner, run: {end_command(scope)}"
        if seconds and self.pause(scope, seconds, reason):
            until = rfc3339(now_us + round(seconds * SECOND_US))[:16]
            self._say(
                f"{agent} {state}: {reason}\n"
                f"It takes no tasks until {until} UTC. This does not count as a failure."
            )
        return seconds

    def pause(self, account: str, seconds: float, reason: str) -> bool:
        """Pause an account for `seconds`. Return True if it was not already paused.

        An existing pause is never shortened.
        """
        remaining = self.paused().get(account, 0)
        if remaining >= seconds:
            return False
        self._own_pauses[account] = self._runtime.now_us() + int(seconds * SECOND_US)
        pause = partial(self._store.pause_starts, QUEUE, resource=_ACCOUNT_PREFIX + account, reason=reason)
        with suppress(TesseraError):  # only this worker pauses
            try:
                pause(seconds)
            except ScopeDenied:  # a worker's key may only pause briefly; the limit is then detected again
                pause(WORKER_PAUSE_SECONDS_MAX)
        return not remaining


def end_command(account: str) -> str:
    """Return the command that ends an account's pause."""
    return f"tessera limits pause {QUEUE} 0 --resource {shlex.quote(_ACCOUNT_PREFIX + account)}"


def account_pauses(store: Tessera) -> dict[str, tuple[int, str]]:
    """Map each paused LLM provider account to the time when agents may use it again, and the reason.

    Times are in microseconds since the epoch, and may be in the past.
    """
    used = [usage for page in all_pages(store.limits, QUEUE) for usage in page.used]
    return {
        limit.resource.removeprefix(_ACCOUNT_PREFIX): (instant_us(limit.paused_until), limit.reason or "")
        for limit in used
        if limit.resource and limit.paused_until
    }
