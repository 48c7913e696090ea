"""Restart a team's supervisor after a decision, such as an approval, an answer or a retry.

No interface reports its decisions. Each process that offers one watches the store instead.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from tessera.changes.names import LIMITS_QUEUE, TEAM_QUEUES
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import instant_us
from tessera.team.started.launching import launch
from tessera.team.started.records import Records, Start, SupervisorReport
from tessera.team.started.stalls import unfinished
from tessera.wake.reporting.presence import Process

if TYPE_CHECKING:
    from tessera.library import Tessera


def start_supervisor(records: Records, environ: Mapping[str, str], *, renews: bool = False) -> str:
    """Start the supervisor, unless it runs. Return why it cannot run, or "". See `Start` for `renews`."""
    consent = records.consent()
    if (refusal := records.refusal()) or consent is None or not records.needs_start(renews=renews):
        return refusal
    problem = launch(Start(renews=renews), Path(consent.root), environ).problem
    if problem and not records.running():
        with suppress(OSError):  # a full disk is reported separately
            records.save(SupervisorReport(Process(0, ""), is_on_demand=True, problem=problem))
    return problem


class Restarts:
    """Starts the supervisor if there is work, and the team's tasks have changed since the last try.

    So a process that only reads, such as `tessera status` after a reboot, starts no agent.
    """

    def __init__(
        self, records: Records, environ: Callable[[], Mapping[str, str]], runtime: Runtime, since_us: int
    ) -> None:
        """Watch for the changes after `since_us`, which is an earlier result of `runtime.elapsed_us`."""
        self._records = records
        self._environ = environ
        self._runtime = runtime
        self._since_us = since_us

    def poll(self, open_store: Callable[[], Tessera]) -> str:
        """Start the supervisor if it is due. Return why it then cannot run, or ""."""
        if self._records.running() or not self._records.consent():
            return ""
        store = open_store()
        counts = store.counts()
        queues = counts.queues
        if not any(queues[name].ready or queues[name].leased for name in queues.keys() & TEAM_QUEUES):
            return ""
        now_us = self._runtime.elapsed_us()
        age_us = min(now_us - self._since_us, self._runtime.now_us() - self._records.deliberate_exit_us())
        since_us = instant_us(counts.as_of) - age_us  # by the store's clock
        newest = (
            task
            for name in queues.keys() & {*TEAM_QUEUES, LIMITS_QUEUE}
            for task in store.find_tasks(queue=name, sort="changed", limit=1).tasks
        )
        if not any(instant_us(task.updated_at) >= since_us for task in newest):
            return ""
        has_work = any(task.state != "waiting" for task in unfinished(self._records, store))
        self._since_us = now_us
        return start_supervisor(self._records, self._environ()) if has_work else ""
