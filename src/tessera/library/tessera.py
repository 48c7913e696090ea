"""The store in your own process: one method per verb, synchronous, safe from any thread.

Arguments travel as JSON and are checked by the same models as a request over HTTP, so what one door refuses
the other does too. Answers are the models of the wire, with documents (briefs, outputs, inputs) as Python
values. Every refusal is a `TesseraError` with a `code`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, BinaryIO, NoReturn, Protocol, Unpack

from msgspec.structs import asdict

from tessera import models
from tessera.core import limits
from tessera.core.canonical_json import strict_json
from tessera.core.errors import TesseraError, from_problem
from tessera.core.loggers import logger
from tessera.library.blobs import BlobVerbs
from tessera.library.export import ExportVerbs
from tessera.library.handover import HandoverVerbs
from tessera.library.json_to_python import with_values
from tessera.library.keys import KeyVerbs
from tessera.library.limits import LimitVerbs
from tessera.library.lite import LiteVerbs
from tessera.library.queue_results import QueueResults, result_of
from tessera.library.recall import RecallVerbs
from tessera.library.records import RecordVerbs
from tessera.library.retention import RetentionVerbs
from tessera.library.schedules import ScheduleVerbs
from tessera.library.triage import TriageVerbs
from tessera.library.typed_arguments import QueueSettings, TaskFields
from tessera.library.upkeep import UpkeepVerbs


class Door(Protocol):
    """Where verbs are carried out: this process's store, or a service somewhere."""

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run the verb that the surface lists under this name; return its answer or raise its refusal. `body`
        is for verbs that take bytes.
        """

    def as_key(self, secret: str) -> Door:
        """The same door for the holder of a key."""

    def close(self) -> None:
        """Let go of the store."""


class Tessera(
    ScheduleVerbs,
    LimitVerbs,
    HandoverVerbs,
    KeyVerbs,
    RecordVerbs,
    BlobVerbs,
    LiteVerbs,
    RecallVerbs,
    TriageVerbs,
    RetentionVerbs,
    ExportVerbs,
    UpkeepVerbs,
):
    """An open store. Opened directly on a file it has all rights; `as_key` gives the view of a key."""

    def __init__(self, door: Door) -> None:
        self._door = door

    @property
    def door(self) -> Door:
        """Where its verbs are carried out."""
        return self._door

    def as_key(self, secret: str) -> Tessera:
        """The same store with only the rights of a key. Its verbs raise `unauthorized` for an unknown one."""
        return Tessera(self._door.as_key(secret))

    def close(self) -> None:
        """Let go of the store; nothing that was answered is lost."""
        self._door.close()

    def __reduce__(self) -> NoReturn:
        """An open store belongs to its process."""
        raise TypeError("an open store is neither copied nor pickled: open it again where it is needed")

    def __enter__(self) -> Tessera:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # Queues

    def define_queue(self, name: str, **settings: Unpack[QueueSettings]) -> models.QueueConfig:
        """Make a queue, or change the settings that are given; the others keep their values, or get their
        defaults: `heartbeat_seconds` 60 (1 to 600), `miss_limit` 3 heartbeats (1 to 10), `lease_seconds` 600
        (1 to 3,600), `max_attempts` 3 (1 to 20), `backoff_base_seconds` 30 and `backoff_cap_seconds` 900 (0
        to 30 days), `weight` 1, `paused` False. (Specification §4.)
        """
        return self._call("define_queue", name=name, **settings)

    def pause_queue(self, name: str) -> models.QueueConfig:
        """Give no more leases from a queue; all else goes on."""
        return self._call("pause_queue", name=name)

    def resume_queue(self, name: str) -> models.QueueConfig:
        """Give leases from a paused queue again."""
        return self._call("resume_queue", name=name)

    def queues(self) -> list[models.QueueConfig]:
        """Every queue with its settings, by name."""
        return self._whole("queues")

    def queues_page(self, *, limit: int = 100, after: str | None = None) -> models.Queues:
        """A page of them, at most 1,000; pass its `next` as `after` for the page that follows."""
        return self._call("queues", limit=limit, after=after)

    def backlog(self, name: str) -> models.Backlog:
        """What is left to do in a queue: how many tasks are ready, leased, waiting for others, and parked."""
        return self._call("backlog", name=name)

    # Tasks

    def enqueue(self, spec: Mapping[str, Any] | None = None, /, **fields: Unpack[TaskFields]) -> str:
        """Put a task on a queue; its id. Needs `queue`, `kind` and `brief` (a dict of up to 1 MiB as JSON);
        takes `effect_class` ("read"), `priority` (0, from -1,000 to 1,000; high goes first), `task_id` (one
        that the queue has changes nothing), `depends_on` (ids), `delay_seconds` (0 to 30 days), `title`
        (left out, it comes from the brief), `uses` (resources that limits may be about), `alone` (those
        that no other task may use meanwhile) and `traceparent`; `spec` is the same as a dict. Refuses a
        queue or dependency that does not exist with `not_found`. (Specification §5.2.)
        """
        return self._call("enqueue", **{**(spec or {}), **fields}).task_id

    def enqueue_batch(self, tasks: Iterable[Mapping[str, Any]]) -> list[str]:
        """Put up to 1,000 tasks on queues, all or none. A later one may depend on an earlier one."""
        return self._call("enqueue_batch", tasks=_listed(tasks)).task_ids

    def task(self, task_id: str, *, wait_seconds: float = 0, follow: bool = False) -> models.TaskView:
        """Return one task.

        Args:
            task_id: The task's id.
            wait_seconds: Wait up to this long (0 to 30) for the task to be done, dead or cancelled.
            follow: If the task was requeued, return the task that currently continues its work.
        """
        return self._call("task", task_id=task_id, wait=wait_seconds, **_if_asked(follow=follow))

    def tasks(
        self,
        queue: str | None = None,
        state: str | None = None,
        kind: str | None = None,
        *,
        limit: int = 100,
        after: str | None = None,
    ) -> models.Tasks:
        """A page of tasks, oldest first; pass its `next` as `after` for the page that follows."""
        return self._call("tasks", queue=queue, state=state, kind=kind, limit=limit, after=after)

    def results(self, task_id: str) -> list[models.Result]:
        """Every submit of a task, oldest first."""
        return self._call("results", task_id=task_id).results

    def queue_results(
        self,
        queue: str,
        state: str = "done",
        kind: str | None = None,
        *,
        limit: int = 100,
        after: str | None = None,
    ) -> QueueResults:
        """A page of what became of a queue's tasks, oldest first; pass its `next` as `after` for the page
        that follows. Each task is asked for by itself: a page of a service costs a request for each.
        """
        page = self.tasks(queue, state, kind, limit=limit, after=after)
        short = self.overview(queue, state, kind, limit=limit, after=after)
        lines = {line.task_id: line for line in short.tasks}
        results = [
            result_of(task, lines.get(task.task_id), self.results(task.task_id)) for task in page.tasks
        ]
        return QueueResults(results, page.next)

    def cancel(self, task_id: str, reason: str) -> models.TaskView:
        """End a task, and every unfinished descendant with it."""
        return self._call("cancel", task_id=task_id, reason=reason)

    def requeue(self, task_id: str, *, downstream: bool = False, from_scratch: bool = False) -> str:
        """Run a dead task again, as a successor that takes its place in the workflow.

        A warning is logged for each parent or dependent that no longer waits, and if a child or
        dependency of the successor has failed too.

        Args:
            task_id: The dead task's id.
            downstream: Also requeue the parents and dependents that died without its result.
            from_scratch: Do not inherit its children, resume inputs or checkpoint.

        Returns:
            The successor's id. While the successor is unfinished, another call returns the same id.

        Raises:
            InvalidState: The task is not dead, another task holds its unique key, or retention has removed
                an input that it needs.
        """
        options = _if_asked(downstream=downstream, from_scratch=from_scratch)
        successor = self._call("requeue", task_id=task_id, **options)
        for warning in (successor.warnings or {}).values():
            logger("tessera").warning(warning)
        return successor.task_id

    # Leases

    def claim(
        self,
        queue: str | Iterable[str],
        worker: str,
        kinds: Iterable[str] | None = None,
        effect_classes: Iterable[str] | None = None,
        *,
        idempotency_key: str | None = None,
        wait_seconds: float = 0,
        handover: bool = False,
    ) -> models.Lease | None:
        """The next lease, or None when nothing is ready, nor becomes so within `wait_seconds` (0 to 30).
        Several queues are served in proportion to their weight. The same idempotency key gives the same lease
        while it lives. With `handover` the lease brings what others pass on: notes, answers, a checkpoint.
        """
        answer = self.claim_or_wait(
            queue,
            worker,
            kinds,
            effect_classes,
            idempotency_key=idempotency_key,
            wait_seconds=wait_seconds,
            handover=handover,
        )
        return answer if isinstance(answer, models.Lease) else None

    def claim_or_wait(
        self,
        queue: str | Iterable[str],
        worker: str,
        kinds: Iterable[str] | None = None,
        effect_classes: Iterable[str] | None = None,
        *,
        idempotency_key: str | None = None,
        wait_seconds: float = 0,
        handover: bool = False,
    ) -> models.Lease | models.Empty:
        """The same, but an empty answer says when to come back."""
        return self._call(
            "claim",
            worker=worker,
            kinds=_listed(kinds),
            effect_classes=_listed(effect_classes),
            idempotency_key=idempotency_key,
            wait_seconds=wait_seconds,
            **_one_or_more(queue),
            **_if_asked(handover=handover),
        )

    def claim_batch(
        self,
        queue: str | Iterable[str],
        worker: str,
        limit: int,
        kinds: Iterable[str] | None = None,
        effect_classes: Iterable[str] | None = None,
        *,
        idempotency_key: str | None = None,
        wait_seconds: float = 0,
        handover: bool = False,
    ) -> list[models.Lease]:
        """Up to `limit` leases (at most 100), or none. The same idempotency key gives those that live on."""
        answer = self.claim_batch_or_wait(
            queue,
            worker,
            limit,
            kinds,
            effect_classes,
            idempotency_key=idempotency_key,
            wait_seconds=wait_seconds,
            handover=handover,
        )
        return answer.leases if isinstance(answer, models.Leases) else []

    def claim_batch_or_wait(
        self,
        queue: str | Iterable[str],
        worker: str,
        limit: int,
        kinds: Iterable[str] | None = None,
        effect_classes: Iterable[str] | None = None,
        *,
        idempotency_key: str | None = None,
        wait_seconds: float = 0,
        handover: bool = False,
    ) -> models.Leases | models.Empty:
        """The same, but an empty answer says when to come back."""
        return self._call(
            "claim_batch",
            worker=worker,
            limit=limit,
            kinds=_listed(kinds),
            effect_classes=_listed(effect_classes),
            idempotency_key=idempotency_key,
            wait_seconds=wait_seconds,
            **_one_or_more(queue),
            **_if_asked(handover=handover),
        )

    def heartbeat(
        self,
        task_id: str,
        fencing_token: int,
        *,
        progress: str | None = None,
        fraction: float | None = None,
        checkpoint: Any = None,
        renew: bool = False,
    ) -> models.Lease:
        """Keep a lease alive, never past its hard deadline. One that has lapsed, or another token than the
        latest, is `stale_lease`: stop the work, it is no longer yours. `progress` (a line) and `fraction` (0
        to 1) are shown in lists; `checkpoint`, any JSON of up to 64 KiB, is what the next attempt can go on
        from. For work that takes longer than a lease may last, `renew` gives a new lease at once, with a new
        deadline and a new token: use that one from then on.
        """
        return self._call(
            "heartbeat",
            task_id=task_id,
            fencing_token=fencing_token,
            progress=progress,
            fraction=fraction,
            checkpoint=checkpoint,
            **_if_asked(renew=renew),
        )

    def submit(
        self,
        task_id: str,
        fencing_token: int,
        output: Any,
        idempotency_key: str,
        ok: bool = True,
        error: str | None = None,
    ) -> models.Receipt:
        """Hand in what came of a lease: `output` is any JSON of up to 1 MiB; with `ok` False the task is
        tried again, or dead after too many failures, and `error` says why. The same key again returns the
        first receipt and stores nothing. A lease that has ended is `stale_lease`. (Specification §5.4.)
        """
        return self._call(
            "submit",
            task_id=task_id,
            fencing_token=fencing_token,
            output=output,
            idempotency_key=idempotency_key,
            ok=ok,
            error=error,
        )

    def submit_batch(self, submits: Iterable[Mapping[str, Any]]) -> list[models.Receipt | TesseraError]:
        """Hand in up to 100 outcomes, each standing alone: its receipt, or its refusal as a value."""
        results = self._call("submit_batch", submits=_listed(submits)).results
        return [from_problem(one) if isinstance(one, dict) else one for one in results]

    def split(self, task_id: str, fencing_token: int, children: Iterable[Mapping[str, Any]]) -> list[str]:
        """Turn a task into children and let it wait for them. Returns their ids, in the order given."""
        return self._call(
            "split", task_id=task_id, fencing_token=fencing_token, children=_listed(children)
        ).children

    def park(
        self,
        task_id: str,
        fencing_token: int,
        reason: str,
        resume_within: float | None = None,
        *,
        input_schema: Mapping[str, Any] | None = None,
    ) -> models.TaskView:
        """Give a lease back, without a failure, until somebody resumes the task or `resume_within` seconds
        have passed.
        """
        return self._call(
            "park",
            task_id=task_id,
            fencing_token=fencing_token,
            reason=reason,
            resume_within=resume_within,
            input_schema=input_schema,
        )

    def resume(self, task_id: str, input: Any, park: int | None = None) -> models.TaskView:
        """Supply what a parked task waits for."""
        return self._call("resume", task_id=task_id, input=input, park=park)

    def read_lease(
        self, task_id: str, fencing_token: int, part: str, first: int = 0, length: int = 4096
    ) -> models.LeaseText:
        """Some of the JSON text of a part (`brief`, `children`, `dependencies` or `inputs`) of a lease that
        you hold, from a byte on, at most 65,536 of them; pass its `next` as `first` to go on.
        """
        return self._call(
            "read_lease", task_id=task_id, fencing_token=fencing_token, part=part, first=first, length=length
        )

    def release(
        self,
        task_id: str,
        fencing_token: int,
        delay_seconds: float = 0,
        *,
        pause_seconds: float = 0,
        resource: str | None = None,
    ) -> models.TaskView:
        """Give a lease back unharmed: no failure is counted. For `pause_seconds` nothing starts that uses
        the same resources, or `resource`: for when a provider has said "too many requests".
        """
        return self._call(
            "release",
            task_id=task_id,
            fencing_token=fencing_token,
            delay_seconds=delay_seconds,
            **_if_asked(pause_seconds=pause_seconds, resource=resource),
        )

    def reap(self) -> int:
        """Settle everything that has fallen due: lapses, retries, parks. Returns how many there were."""
        return self._call("reap").reaped

    # Model jobs

    def register_job(self, task_id: str, fencing_token: int, job_id: str, model: str) -> models.Job:
        """Note under a live lease that a model works on the task."""
        fields = dict(task_id=task_id, fencing_token=fencing_token, job_id=job_id, model=model)
        return models.Job(**asdict(self._call("register_job", **fields)))  # new or known, the same

    def update_job(
        self,
        job_id: str,
        status: str | None = None,
        usage: Mapping[str, Any] | None = None,
        cost_usd: float | None = None,
    ) -> models.Job:
        """Note what the model lane says of a job. One cancelled under its live lease fails its task."""
        return self._call("update_job", job_id=job_id, status=status, usage=usage, cost_usd=cost_usd)

    def jobs(self, task_id: str | None = None, *, limit: int = 100, after: str | None = None) -> models.Jobs:
        """A page of jobs, oldest first, of one task or of all; pass its `next` as `after` for more."""
        return self._call("jobs", task_id=task_id, limit=limit, after=after)

    # Looks

    def counts(self, recount: bool = False) -> models.Counts:
        """Every queue's counts; with `recount` also those counted from the tasks, and whether they agree."""
        return self._call("counts", recount=recount)

    def health(self) -> models.Health:
        """Whether the store answers, and what waits in it."""
        return self._call("health")

    def alerts(self, *, limit: int = 100, after: str | None = None) -> models.Alerts:
        """A page of what people are told of and what is not over, oldest first; pass its `next` as `after`
        for more.
        """
        return self._call("alerts", limit=limit, after=after)

    def dismiss_alert(self, alert_id: str) -> models.Alert:
        """End an alert that needs nobody any more; what it is about stays as it is."""
        return self._call("dismiss_alert", alert_id=alert_id)

    def events(self, after: int = 0, limit: int = 100) -> list[models.Event]:
        """A page of the log: up to 10,000 lines after a `seq`."""
        return self._call("events", after=after, limit=limit).events

    def _call(self, verb: str, **fields: Any) -> Any:
        return with_values(self._door.call(verb, strict_json(fields)))

    def _whole(self, verb: str) -> list[Any]:
        """A list from all its pages; the answer's field has the verb's name."""
        page = self._call(verb, limit=limits.PAGE_MAX)
        whole = getattr(page, verb)
        while page.next is not None:
            page = self._call(verb, limit=limits.PAGE_MAX, after=page.next)
            whole += getattr(page, verb)
        return whole


def _listed(items: Iterable[Any] | None) -> Any:
    """A list for JSON; a lone string, and what is no list at all, is left for the model to refuse."""
    return list(items) if isinstance(items, Iterable) and not isinstance(items, str) else items


def _if_asked(**fields: Any) -> dict[str, Any]:
    """The fields that are set: a service of an earlier version knows none of them."""
    return {name: value for name, value in fields.items() if value}


def _one_or_more(queue: str | Iterable[str]) -> dict[str, Any]:
    """One queue by its name, or several."""
    return {"queue": queue} if isinstance(queue, str) else {"queues": _listed(queue)}
