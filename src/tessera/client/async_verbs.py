"""The library's verbs for event loops. Made by `make docs` from `Tessera`. Change it there."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, BinaryIO, Unpack

from msgspec import UNSET, UnsetType
from msgspec.structs import asdict

from tessera import models
from tessera.core import limits
from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest, TesseraError, from_problem
from tessera.core.loggers import logger
from tessera.core.names import OCTETS
from tessera.library.blobs import _joined, _range
from tessera.library.json_to_python import with_values
from tessera.library.lite import _given
from tessera.library.queue_results import QueueResults, result_of
from tessera.library.recall import _halves
from tessera.library.tessera import _if_asked, _listed, _one_or_more
from tessera.library.triage import _batches, _listed_ids
from tessera.library.typed_arguments import (
    GrantFields,
    KeyFields,
    LiteTaskFields,
    QueueSettings,
    ScheduleSettings,
    TaskFields,
    TaskFilterFields,
)


class AsyncVerbs:
    """Each method is the one of `Tessera` with the same name, to be awaited."""

    _door: Any

    async def define_queue(self, name: str, **settings: Unpack[QueueSettings]) -> models.QueueConfig:
        """Make a queue, or change the settings that are given; the others keep their values, or get their
        defaults: `heartbeat_seconds` 60 (1 to 600), `miss_limit` 3 heartbeats (1 to 10), `lease_seconds` 600
        (1 to 3,600), `max_attempts` 3 (1 to 20), `backoff_base_seconds` 30 and `backoff_cap_seconds` 900 (0
        to 30 days), `weight` 1, `paused` False. (Specification §4.)
        """
        return await self._call("define_queue", name=name, **settings)

    async def pause_queue(self, name: str) -> models.QueueConfig:
        """Give no more leases from a queue; all else goes on."""
        return await self._call("pause_queue", name=name)

    async def resume_queue(self, name: str) -> models.QueueConfig:
        """Give leases from a paused queue again."""
        return await self._call("resume_queue", name=name)

    async def queues(self) -> list[models.QueueConfig]:
        """Every queue with its settings, by name."""
        return await self._whole("queues")

    async def queues_page(self, *, limit: int = 100, after: str | None = None) -> models.Queues:
        """A page of them, at most 1,000; pass its `next` as `after` for the page that follows."""
        return await self._call("queues", limit=limit, after=after)

    async def backlog(self, name: str) -> models.Backlog:
        """What is left to do in a queue: how many tasks are ready, leased, waiting for others, and parked."""
        return await self._call("backlog", name=name)

    async def enqueue(self, spec: Mapping[str, Any] | None = None, /, **fields: Unpack[TaskFields]) -> str:
        """Put a task on a queue; its id. Needs `queue`, `kind` and `brief` (a dict of up to 1 MiB as JSON);
        takes `effect_class` ("read"), `priority` (0, from -1,000 to 1,000; high goes first), `task_id` (one
        that the queue has changes nothing), `depends_on` (ids), `delay_seconds` (0 to 30 days), `title`
        (left out, it comes from the brief), `uses` (resources that limits may be about), `alone` (those
        that no other task may use meanwhile) and `traceparent`; `spec` is the same as a dict. Refuses a
        queue or dependency that does not exist with `not_found`. (Specification §5.2.)
        """
        return (await self._call("enqueue", **{**(spec or {}), **fields})).task_id

    async def enqueue_batch(self, tasks: Iterable[Mapping[str, Any]]) -> list[str]:
        """Put up to 1,000 tasks on queues, all or none. A later one may depend on an earlier one."""
        return (await self._call("enqueue_batch", tasks=_listed(tasks))).task_ids

    async def task(self, task_id: str, *, wait_seconds: float = 0, follow: bool = False) -> models.TaskView:
        """Return one task.

        Args:
            task_id: The task's id.
            wait_seconds: Wait up to this long (0 to 30) for the task to be done, dead or cancelled.
            follow: If the task was requeued, return the task that currently continues its work.
        """
        return await self._call("task", task_id=task_id, wait=wait_seconds, **_if_asked(follow=follow))

    async def tasks(
        self,
        queue: str | None = None,
        state: str | None = None,
        kind: str | None = None,
        *,
        limit: int = 100,
        after: str | None = None,
    ) -> models.Tasks:
        """A page of tasks, oldest first; pass its `next` as `after` for the page that follows."""
        return await self._call("tasks", queue=queue, state=state, kind=kind, limit=limit, after=after)

    async def results(self, task_id: str) -> list[models.Result]:
        """Every submit of a task, oldest first."""
        return (await self._call("results", task_id=task_id)).results

    async def queue_results(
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
        page = await self.tasks(queue, state, kind, limit=limit, after=after)
        short = await self.overview(queue, state, kind, limit=limit, after=after)
        lines = {line.task_id: line for line in short.tasks}
        results = [
            result_of(task, lines.get(task.task_id), await self.results(task.task_id)) for task in page.tasks
        ]
        return QueueResults(results, page.next)

    async def cancel(self, task_id: str, reason: str) -> models.TaskView:
        """End a task, and every unfinished descendant with it."""
        return await self._call("cancel", task_id=task_id, reason=reason)

    async def requeue(self, task_id: str, *, downstream: bool = False, from_scratch: bool = False) -> str:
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
        successor = await self._call("requeue", task_id=task_id, **options)
        for warning in (successor.warnings or {}).values():
            logger("tessera").warning(warning)
        return successor.task_id

    async def claim(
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
        answer = await self.claim_or_wait(
            queue,
            worker,
            kinds,
            effect_classes,
            idempotency_key=idempotency_key,
            wait_seconds=wait_seconds,
            handover=handover,
        )
        return answer if isinstance(answer, models.Lease) else None

    async def claim_or_wait(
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
        return await self._call(
            "claim",
            worker=worker,
            kinds=_listed(kinds),
            effect_classes=_listed(effect_classes),
            idempotency_key=idempotency_key,
            wait_seconds=wait_seconds,
            **_one_or_more(queue),
            **_if_asked(handover=handover),
        )

    async def claim_batch(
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
        answer = await self.claim_batch_or_wait(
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

    async def claim_batch_or_wait(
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
        return await self._call(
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

    async def heartbeat(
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
        return await self._call(
            "heartbeat",
            task_id=task_id,
            fencing_token=fencing_token,
            progress=progress,
            fraction=fraction,
            checkpoint=checkpoint,
            **_if_asked(renew=renew),
        )

    async def submit(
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
        return await self._call(
            "submit",
            task_id=task_id,
            fencing_token=fencing_token,
            output=output,
            idempotency_key=idempotency_key,
            ok=ok,
            error=error,
        )

    async def submit_batch(self, submits: Iterable[Mapping[str, Any]]) -> list[models.Receipt | TesseraError]:
        """Hand in up to 100 outcomes, each standing alone: its receipt, or its refusal as a value."""
        results = (await self._call("submit_batch", submits=_listed(submits))).results
        return [from_problem(one) if isinstance(one, dict) else one for one in results]

    async def split(
        self, task_id: str, fencing_token: int, children: Iterable[Mapping[str, Any]]
    ) -> list[str]:
        """Turn a task into children and let it wait for them. Returns their ids, in the order given."""
        return (
            await self._call(
                "split", task_id=task_id, fencing_token=fencing_token, children=_listed(children)
            )
        ).children

    async def park(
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
        return await self._call(
            "park",
            task_id=task_id,
            fencing_token=fencing_token,
            reason=reason,
            resume_within=resume_within,
            input_schema=input_schema,
        )

    async def resume(self, task_id: str, input: Any, park: int | None = None) -> models.TaskView:
        """Supply what a parked task waits for."""
        return await self._call("resume", task_id=task_id, input=input, park=park)

    async def read_lease(
        self, task_id: str, fencing_token: int, part: str, first: int = 0, length: int = 4096
    ) -> models.LeaseText:
        """Some of the JSON text of a part (`brief`, `children`, `dependencies` or `inputs`) of a lease that
        you hold, from a byte on, at most 65,536 of them; pass its `next` as `first` to go on.
        """
        return await self._call(
            "read_lease", task_id=task_id, fencing_token=fencing_token, part=part, first=first, length=length
        )

    async def release(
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
        return await self._call(
            "release",
            task_id=task_id,
            fencing_token=fencing_token,
            delay_seconds=delay_seconds,
            **_if_asked(pause_seconds=pause_seconds, resource=resource),
        )

    async def reap(self) -> int:
        """Settle everything that has fallen due: lapses, retries, parks. Returns how many there were."""
        return (await self._call("reap")).reaped

    async def register_job(self, task_id: str, fencing_token: int, job_id: str, model: str) -> models.Job:
        """Note under a live lease that a model works on the task."""
        fields = dict(task_id=task_id, fencing_token=fencing_token, job_id=job_id, model=model)
        return models.Job(**asdict(await self._call("register_job", **fields)))

    async def update_job(
        self,
        job_id: str,
        status: str | None = None,
        usage: Mapping[str, Any] | None = None,
        cost_usd: float | None = None,
    ) -> models.Job:
        """Note what the model lane says of a job. One cancelled under its live lease fails its task."""
        return await self._call("update_job", job_id=job_id, status=status, usage=usage, cost_usd=cost_usd)

    async def jobs(
        self, task_id: str | None = None, *, limit: int = 100, after: str | None = None
    ) -> models.Jobs:
        """A page of jobs, oldest first, of one task or of all; pass its `next` as `after` for more."""
        return await self._call("jobs", task_id=task_id, limit=limit, after=after)

    async def counts(self, recount: bool = False) -> models.Counts:
        """Every queue's counts; with `recount` also those counted from the tasks, and whether they agree."""
        return await self._call("counts", recount=recount)

    async def health(self) -> models.Health:
        """Whether the store answers, and what waits in it."""
        return await self._call("health")

    async def alerts(self, *, limit: int = 100, after: str | None = None) -> models.Alerts:
        """A page of what people are told of and what is not over, oldest first; pass its `next` as `after`
        for more.
        """
        return await self._call("alerts", limit=limit, after=after)

    async def dismiss_alert(self, alert_id: str) -> models.Alert:
        """End an alert that needs nobody any more; what it is about stays as it is."""
        return await self._call("dismiss_alert", alert_id=alert_id)

    async def events(self, after: int = 0, limit: int = 100) -> list[models.Event]:
        """A page of the log: up to 10,000 lines after a `seq`."""
        return (await self._call("events", after=after, limit=limit)).events

    async def _call(self, verb: str, **fields: Any) -> Any:
        return with_values(await self._door.call(verb, strict_json(fields)))

    async def _whole(self, verb: str) -> list[Any]:
        """A list from all its pages; the answer's field has the verb's name."""
        page = await self._call(verb, limit=limits.PAGE_MAX)
        whole = getattr(page, verb)
        while page.next is not None:
            page = await self._call(verb, limit=limits.PAGE_MAX, after=page.next)
            whole += getattr(page, verb)
        return whole

    async def define_schedule(self, name: str, **settings: Unpack[ScheduleSettings]) -> models.Schedule:
        """Enqueue a task again and again, or change what is given of a schedule that exists. `task` has the
        fields of `enqueue`. It is due by `cron` (`"0 3 * * 1"` is Mondays at 03:00) on the clocks of
        `timezone` ("UTC"), or `every_seconds`, counted from 1970.

        `missed` says which slots get a task late if no service or worker ran: "none", the "last" (default) or
        "all", at most 100. `overlap` says what becomes of a slot whose predecessor has not ended: the new
        task may "wait" for its end (default), the slot may "skip", the old task be "cancel"led, or both run
        ("allow"). `paused` stops it, or lets it go on with the next slot.
        """
        return await self._call("define_schedule", name=name, **settings)

    async def pause_schedule(self, name: str) -> models.Schedule:
        """Make no tasks by a schedule until it is resumed."""
        return await self._call("define_schedule", name=name, paused=True)

    async def resume_schedule(self, name: str) -> models.Schedule:
        """Go on with the next slot. Those that have passed meanwhile get no task."""
        return await self._call("define_schedule", name=name, paused=False)

    async def schedules(self) -> list[models.Schedule]:
        """Every schedule, by name: when its next slot is, and which task it made last."""
        return await self._whole("schedules")

    async def schedules_page(self, *, limit: int = 100, after: str | None = None) -> models.Schedules:
        """A page of them, at most 1,000; pass its `next` as `after` for the page that follows."""
        return await self._call("schedules", limit=limit, after=after)

    async def run_schedule(self, name: str) -> str:
        """Make a schedule's task now, beside its slots; its id. If the schedule skips slots while a task of
        its own has not ended, that task's id.
        """
        return (await self._call("run_schedule", name=name)).task_id

    async def remove_schedule(self, name: str) -> models.Schedule:
        """Make no more tasks by a schedule. Those that were made stay."""
        return await self._call("remove_schedule", name=name)

    async def define_limit(
        self,
        queue: str,
        *,
        kind: str | None = None,
        resource: str | None = None,
        at_once: int | None = None,
        per_minute: int | None = None,
    ) -> models.QueueLimit:
        """Let at most `at_once` tasks of a queue be leased at once, and at most `per_minute` start in any
        minute; without both, limit it no more. With `kind` this counts for its tasks together, with
        `resource` for those that use it: `account:*` stands for each resource whose name begins with
        `account:`.
        """
        return await self._call(
            "define_limit", queue=queue, kind=kind, resource=resource, at_once=at_once, per_minute=per_minute
        )

    async def limits(self, queue: str, *, limit: int = 100, after: str | None = None) -> models.Limits:
        """The limits of a queue, how far it, its kinds and its resources are used, and how many ready tasks
        are held back. Pass its `next` as `after` for more resources.
        """
        return await self._call("limits", queue=queue, limit=limit, after=after)

    async def pause_starts(
        self,
        queue: str,
        seconds: float,
        *,
        kind: str | None = None,
        resource: str | None = None,
        reason: str | None = None,
    ) -> models.PausedStarts:
        """Let nothing of a queue, of a kind or of what uses a resource start for some seconds, as when a
        provider has said "too many requests". 0 ends the pause.
        """
        return await self._call(
            "pause_starts", queue=queue, seconds=seconds, kind=kind, resource=resource, reason=reason
        )

    async def overview(
        self,
        queue: str | None = None,
        state: str | None = None,
        kind: str | None = None,
        *,
        limit: int = 100,
        after: str | None = None,
    ) -> models.Overview:
        """A page of tasks in short, oldest first: title, state, who works on it since when and how far that
        is, the last note, the open question. Pass its `next` as `after` for the page that follows.
        """
        return await self._call("overview", queue=queue, state=state, kind=kind, limit=limit, after=after)

    async def handover(self, task_id: str) -> models.Handover:
        """What others pass on to whoever works on a task: instructions, the newest notes and questions, how
        far the last attempt was, and its checkpoint. `claim(…, handover=True)` brings the same with the
        lease.
        """
        return await self._call("handover", task_id=task_id)

    async def note(
        self, text: str, task_id: str | None = None, *, queue: str | None = None, worker: str | None = None
    ) -> models.Note:
        """Leave a note of up to 8 KiB on a task, also one that has ended, or on a queue for everybody who
        works on it. `worker` says who leaves it; the lease's holder need not say.
        """
        return await self._call("note", text=text, task_id=task_id, queue=queue, worker=worker)

    async def notes(
        self,
        task_id: str | None = None,
        *,
        queue: str | None = None,
        limit: int = 100,
        after: str | None = None,
    ) -> models.Notes:
        """A page of the notes on a task, or of all in a queue or the store, oldest first; pass its `next` as
        `after` for more.
        """
        return await self._call("notes", task_id=task_id, queue=queue, limit=limit, after=after)

    async def ask(
        self,
        task_id: str,
        fencing_token: int,
        question: str,
        *,
        answer_schema: Mapping[str, Any] | None = None,
    ) -> models.Question:
        """Ask a person or another agent something about a task that you hold, and go on working.
        `answer_schema` is a JSON Schema that the answer must fit. Read the answer with `question` when it has
        come.
        """
        return await self._call(
            "ask",
            task_id=task_id,
            fencing_token=fencing_token,
            question=question,
            answer_schema=answer_schema,
        )

    async def question(self, question_id: str) -> models.Question:
        """One question; its `answered_at` is None until somebody has answered."""
        return await self._call("question", question_id=question_id)

    async def questions(
        self,
        task_id: str | None = None,
        queue: str | None = None,
        *,
        open: bool = False,
        limit: int = 100,
        after: str | None = None,
    ) -> models.Questions:
        """A page of questions with their answers, oldest first, those of parks too; with `open` only those
        that wait for an answer. Pass its `next` as `after` for more.
        """
        return await self._call(
            "questions", task_id=task_id, queue=queue, open=open, limit=limit, after=after
        )

    async def answer(self, question_id: str, answer: Any, *, worker: str | None = None) -> models.Question:
        """Answer a question with any JSON of up to 1 MiB. A task that is parked on it goes on. `worker` says
        who answers; left out, it is the key's name.
        """
        return await self._call("answer", question_id=question_id, answer=answer, worker=worker)

    async def set_instructions(
        self, queue: str, text: str, *, kind: str | None = None
    ) -> models.Instructions:
        """Say what whoever works on a queue has to know, or on one kind of its tasks: up to 32 KiB. A worker
        gets the text once, with a lease. An empty text takes it back.
        """
        return await self._call("set_instructions", queue=queue, text=text, kind=kind)

    async def instructions(self, queue: str) -> list[models.Instructions]:
        """A queue's instructions: those for every kind first."""
        found: models.QueueInstructions = await self._call("instructions", queue=queue)
        return found.instructions

    async def issue_key(self, **body: Unpack[KeyFields]) -> models.IssuedKey:
        """Make a key. The answer is the only place that ever shows its secret. `name` is a label; left out,
        `queues` and `kinds` are all (`*`), `effect_classes` is `["read"]`, `scopes` (`admin`, `store`,
        `agent:runtime`) none, `days` 14, which is the most. `public` needs `approval`, else it is
        `scope_denied`.
        """
        return await self._call("issue_key", **body)

    async def issue_approval(self, **grant: Unpack[GrantFields]) -> models.Approval:
        """The owner's single-use word that one key of this grant may be `public`. Good for an hour."""
        return await self._call("issue_approval", **grant)

    async def revoke_key(self, key_id: str) -> models.KeyGrant:
        """Let a key count no more, at once."""
        return await self._call("revoke_key", key_id=key_id)

    async def keys(self) -> list[models.KeyGrant]:
        """Every key without its secret, oldest first."""
        return await self._whole("keys")

    async def keys_page(self, *, limit: int = 100, after: str | None = None) -> models.Keys:
        """A page of them, at most 1,000; pass its `next` as `after` for the page that follows."""
        return await self._call("keys", limit=limit, after=after)

    async def put_record(
        self, store: str, key: str, value: Any, expected_version: int | None = None
    ) -> models.RecordVersion:
        """Write a JSON value as the next version of a record, if its latest is `expected_version`; None
        expects that the key does not exist. Otherwise `version_conflict`, with `current_version`.
        """
        return await self._call(
            "put_record", store=store, key=key, value=value, expected_version=expected_version
        )

    async def put_records(self, writes: Iterable[Mapping[str, Any]]) -> list[models.RecordVersion]:
        """Write 1 to 100 of them (`store`, `key`, `value`, `expected_version`), across stores, all or
        none.
        """
        written: models.Written = await self._call("put_records", writes=list(writes))
        return written.records

    async def get_record(self, store: str, key: str, version: int | None = None) -> models.RecordVersion:
        """A record's latest version, or a given one; `not_found` if there is none."""
        return await self._call("get_record", store=store, key=key, version=version)

    async def record_history(
        self, store: str, key: str, *, limit: int = 100, after: int = 0
    ) -> models.History:
        """A page of a record's versions, oldest first; pass its `next` as `after` to go on."""
        return await self._call("record_history", store=store, key=key, limit=limit, after=after)

    async def stores(self) -> list[str]:
        """The names of the stores that hold a record, sorted."""
        return await self._whole("stores")

    async def stores_page(self, *, limit: int = 100, after: str | None = None) -> models.Stores:
        """A page of them, at most 1,000; pass its `next` as `after` for the page that follows."""
        return await self._call("stores", limit=limit, after=after)

    async def list_records(
        self, store: str, prefix: str = "", limit: int = 100, *, after: str | None = None
    ) -> models.Records:
        """A page of the records whose keys begin with `prefix`, taken literally, in their latest versions."""
        return await self._call("list_records", store=store, prefix=prefix, limit=limit, after=after)

    async def feeds(self) -> list[models.FeedHead]:
        """Every feed, by name, with the cursor of its last item."""
        return await self._whole("feeds")

    async def feeds_page(self, *, limit: int = 100, after: str | None = None) -> models.Feeds:
        """A page of them, at most 1,000; pass its `next` as `after` for the page that follows."""
        return await self._call("feeds", limit=limit, after=after)

    async def publish_feed(self, feed: str, payload: Any) -> models.Published:
        """Append a JSON value to a feed and return its cursor; the first one makes the feed."""
        return await self._call("publish_feed", feed=feed, payload=payload)

    async def poll_feed(
        self, feed: str, after: int = 0, *, limit: int = 100, wait_seconds: float = 0
    ) -> models.FeedPage:
        """The items of a feed after a cursor, at most 10,000; pass its `next` as `after` to go on. With
        `wait_seconds` (0 to 30) an empty answer is given only when nothing has come in that time.
        """
        return await self._call("poll_feed", feed=feed, after=after, limit=limit, wait=wait_seconds)

    async def put_blob(self, data: bytes | BinaryIO, *, for_object: bool = False) -> str:
        """Store up to 16 MiB, given as bytes or as a file open for reading, and return their SHA-256. The
        same bytes again change nothing. An import sets `for_object` for the bytes of an object, so that
        retention removes them with the last version that has them.
        """
        newer = {"for_object": True} if for_object else {}
        blob: models.Blob = await self._put("put_blob", data, **newer)
        return blob.sha256

    async def get_blob(self, sha256: str, start: int | None = None, stop: int | None = None) -> bytes:
        """A blob's bytes, or a slice of them; a negative start alone counts from the end. All of the blob is
        verified first: a damaged one is refused as `unavailable`.
        """
        return _joined(await self.blob_content(sha256, start, stop))

    async def blob_content(
        self, sha256: str, start: int | None = None, stop: int | None = None
    ) -> models.Content:
        """The same in pieces, with what they are."""
        return await self._ask("get_blob", sha256=sha256, range=_range(start, stop))

    async def blob_meta(self, sha256: str) -> models.Blob:
        """The size of a blob, without its bytes."""
        return await self._ask("blob_meta", sha256=sha256)

    async def define_bucket(self, name: str, description: str | None = None) -> models.BucketInfo:
        """Make a bucket, or give one that exists another description."""
        return await self._ask("define_bucket", name=name, description=description)

    async def buckets(self) -> list[models.BucketInfo]:
        """Every bucket, by name."""
        return await self._whole("buckets")

    async def buckets_page(self, *, limit: int = 100, after: str | None = None) -> models.Buckets:
        """A page of them, at most 1,000; pass its `next` as `after` for the page that follows."""
        return await self._ask("buckets", limit=limit, after=after)

    async def put_object(
        self,
        bucket: str,
        key: str,
        data: bytes | BinaryIO,
        expected_version: int | None = None,
        *,
        content_type: str = OCTETS,
    ) -> models.ObjectMeta:
        """Store bytes as the next version of an object, if its latest is `expected_version`; None expects
        that the key does not exist. Otherwise `version_conflict`, with `current_version`.
        """
        return await self._put(
            "put_object",
            data,
            bucket=bucket,
            key=key,
            expected_version=expected_version,
            content_type=content_type,
        )

    async def get_object(
        self,
        bucket: str,
        key: str,
        version: int | None = None,
        *,
        start: int | None = None,
        stop: int | None = None,
    ) -> bytes:
        """The bytes of an object's latest version or of a given one, or a slice of them, verified first."""
        return _joined(await self.object_content(bucket, key, version, start=start, stop=stop))

    async def object_content(
        self,
        bucket: str,
        key: str,
        version: int | None = None,
        *,
        start: int | None = None,
        stop: int | None = None,
    ) -> models.Content:
        """The same in pieces, with what they are."""
        return await self._ask(
            "get_object", bucket=bucket, key=key, version=version, range=_range(start, stop)
        )

    async def object_meta(self, bucket: str, key: str, version: int | None = None) -> models.ObjectMeta:
        """An object's latest version or a given one, without its bytes."""
        return await self._ask("object_meta", bucket=bucket, key=key, version=version)

    async def list_objects(
        self, bucket: str, prefix: str = "", *, limit: int = 100, after: str | None = None
    ) -> models.Objects:
        """A page of the objects whose keys begin with `prefix`, taken literally; pass its `next` as `after`
        for the page that follows.
        """
        return await self._ask("list_objects", bucket=bucket, prefix=prefix, limit=limit, after=after)

    async def object_history(
        self, bucket: str, key: str, *, limit: int = 100, after: int = 0
    ) -> models.Versions:
        """A page of an object's versions, oldest first."""
        return await self._ask("object_history", bucket=bucket, key=key, limit=limit, after=after)

    async def _ask(self, verb: str, **fields: Any) -> Any:
        return await self._door.call(verb, strict_json(fields))

    async def _put(self, verb: str, data: bytes | BinaryIO, **fields: Any) -> Any:
        if isinstance(data, bytearray | memoryview):
            data = bytes(data)
        if not isinstance(data, bytes) and (not hasattr(data, "read")):
            raise InvalidRequest("body: bytes, or a file open for reading bytes")
        return await self._door.call(verb, strict_json(fields), data)

    async def define_workspace(self, workspace_id: str, name: str) -> models.Workspace:
        """Make a workspace (`ws_…`), or give it another name. Needs an admin key, as do all definitions."""
        return await self._call("define_workspace", workspace_id=workspace_id, name=name)

    async def define_role(
        self,
        workspace_id: str,
        role_id: str,
        name: str,
        *,
        topic_id: str | None = None,
        lease_seconds: int | UnsetType | None = UNSET,
        accounts: Iterable[str] | UnsetType = UNSET,
    ) -> models.Role:
        """Make a role (`role_…`) of a workspace, or change what is given of it. Its claims go to `topic_id`,
        by default to a topic of the store's own log; `accounts` are those whose messages count there. A lease
        of None is the queue's.
        """
        return await self._call(
            "define_role",
            workspace_id=workspace_id,
            role_id=role_id,
            name=name,
            topic_id=topic_id,
            **_given(lease_seconds=lease_seconds, accounts=accounts),
        )

    async def assign_queue(self, workspace_id: str, queue_id: str) -> models.WorkspaceQueue:
        """Give a defined queue that has had no task to a workspace, for good."""
        return await self._call("assign_queue", workspace_id=workspace_id, queue_id=queue_id)

    async def define_agent(
        self,
        workspace_id: str,
        agent_id: str,
        role_ids: Iterable[str] | UnsetType = UNSET,
        capabilities: Iterable[str] | UnsetType = UNSET,
        *,
        active: bool | UnsetType = UNSET,
    ) -> models.Agent:
        """Make an agent (`agt_…`) of a workspace, active and without roles or capabilities unless they are
        given; or change those of them that are given.
        """
        return await self._call(
            "define_agent",
            workspace_id=workspace_id,
            agent_id=agent_id,
            **_given(role_ids=role_ids, capabilities=capabilities, active=active),
        )

    async def define_lite_task(
        self, spec: Mapping[str, Any] | None = None, /, **fields: Unpack[LiteTaskFields]
    ) -> str:
        """Put a task on a workspace's queue; its id. Needs `workspace_id`, `queue_id`, `title`, `brief` (a
        text) and `required_role_id`; takes `input` (any JSON), `required_capabilities`, `priority`, `task_id`
        and `depends_on`; `spec` is the same as a dict.
        """
        return (await self._call("define_lite_task", **{**(spec or {}), **fields})).task_id

    async def claim_next(
        self,
        queue_id: str,
        agent_id: str,
        idempotency_key: str,
        role_ids: Iterable[str] | None = None,
        lease_seconds: int | None = None,
    ) -> models.ClaimAnswer:
        """Contend for the next task of a workspace's queue: `Claimed` with a lease and the proof that it was
        won, `NoTasks`, or `Rejected` with a reason; each has a `status`. The same key gives the same answer.
        """
        return await self._call(
            "claim_next",
            queue_id=queue_id,
            agent_id=agent_id,
            idempotency_key=idempotency_key,
            role_ids=None if role_ids is None else list(role_ids),
            lease_seconds=lease_seconds,
        )

    async def claim_task(
        self,
        task_id: str,
        agent_id: str,
        idempotency_key: str,
        role_ids: Iterable[str] | None = None,
        lease_seconds: int | None = None,
    ) -> models.ClaimAnswer:
        """The same for one task, which may be `Missed`. `not_found` if there is no such task."""
        return await self._call(
            "claim_task",
            task_id=task_id,
            agent_id=agent_id,
            idempotency_key=idempotency_key,
            role_ids=None if role_ids is None else list(role_ids),
            lease_seconds=lease_seconds,
        )

    async def workspaces(self) -> list[models.Workspace]:
        """The workspaces that exist for the caller, by id."""
        return await self._whole("workspaces")

    async def workspaces_page(self, *, limit: int = 100, after: str | None = None) -> models.Workspaces:
        """A page of them, at most 1,000; pass its `next` as `after` for the page that follows."""
        return await self._call("workspaces", limit=limit, after=after)

    async def workspace(self, workspace_id: str) -> models.WorkspaceView:
        """One workspace with its roles, queues and agents."""
        return await self._call("workspace", workspace_id=workspace_id)

    async def claims(
        self,
        workspace_id: str | None = None,
        topic_id: str | None = None,
        state: str | None = None,
        *,
        limit: int = 100,
        after: str | None = None,
        task_id: str | None = None,
    ) -> models.Claims:
        """A page of claims, won or not, oldest first; pass its `next` as `after` for the page that
        follows.
        """
        return await self._call(
            "claims",
            workspace_id=workspace_id,
            topic_id=topic_id,
            state=state,
            limit=limit,
            after=after,
            task_id=task_id,
        )

    async def topic_messages(
        self, role_id: str, workspace_id: str | None = None, *, after: int = 0, limit: int = 100
    ) -> models.TopicMessages:
        """Rows of a role's topic in the log, as a mirror node shows them; pass `next` as `after` for more.
        `workspace_id` says whose role it is, if several workspaces have one of that id.
        """
        return await self._call(
            "topic_messages", role_id=role_id, workspace_id=workspace_id, after=after, limit=limit
        )

    async def workspace_secret(self, workspace_id: str) -> str:
        """The secret that a workspace's ids are hidden under in the log, in hex; for the owner alone."""
        found: models.WorkspaceSecret = await self._call("workspace_secret", workspace_id=workspace_id)
        return found.secret

    async def recover_claims(self) -> models.Recovered:
        """Finish the claims that were left between two steps a minute ago or earlier. A service does so by
        itself.
        """
        return await self._call("recover_claims")

    async def search_nouns(
        self, query: str, store: str | None = None, bucket: str | None = None, *, limit: int = 10
    ) -> list[models.NounScent]:
        """Records and objects that have the words of a query, in any language, the best first, each told in
        at most 150 tokens. `store` looks among its records only, `bucket` among its objects only, both in
        both.
        """
        found: models.Nouns = await self._call(
            "search_nouns", query=query, store=store, bucket=bucket, limit=limit
        )
        return found.nouns

    async def noun(self, ref: str, *, home: str | None = None) -> models.Noun:
        """What is known of the noun that a scent's `ref` names, and its last versions. `home` (`store` or
        `bucket`) says which is meant where both have one of that name.
        """
        return await self._call("noun", home=home, **_halves(ref))

    async def read_noun(
        self,
        ref: str,
        first: int = 0,
        length: int = 4096,
        *,
        version: int | None = None,
        home: str | None = None,
    ) -> models.NounText:
        """Some of a noun's text, from a byte on, at most 65,536 of them; pass its `next` as `first` to go on.
        What is no text is refused: `get_object` gives bytes.
        """
        return await self._call(
            "read_noun", first=first, length=length, version=version, home=home, **_halves(ref)
        )

    async def match_reflex(self, query: str, *, limit: int = 10) -> models.Recalled:
        """What was learned for something like it (`matches`, the records of `tessera.reflexes`), and tasks
        like it that came to a dead end (`warnings`), the most alike first.
        """
        return await self._call("match_reflex", query=query, limit=limit)

    async def find_tasks(
        self,
        *,
        sort: str = "newest",
        limit: int = 100,
        after: str | None = None,
        **which: Unpack[TaskFilterFields],
    ) -> models.FoundTasks:
        """A page of tasks in a few words each; `sort` has the `newest` first, the `oldest`, those that
        `changed` last, or the highest `priority`. They are found by `queue`, `kind`, `state`,
        `effect_class`, `worker`, a part of the last `error`, words of the `text` of brief, output, error and
        notes, the `cause` of a failure, `min_priority` and `max_priority`, and by when they changed last:
        `since` and `until` (RFC 3339).
        `unresolved` leaves out dead tasks whose work goes on. Pass `next` as `after` for the page that
        follows.
        """
        return await self._call("find_tasks", sort=sort, limit=limit, after=after, **which)

    async def count_tasks(self, **which: Unpack[TaskFilterFields]) -> int:
        """How many tasks `find_tasks` would find."""
        part = await self._call("count_tasks", **which)
        count = part.count
        while part.next is not None:
            part = await self._call("count_tasks", beyond=part.next, **which)
            count += part.count
        return int(count)

    async def failures(self, queue: str | None = None) -> list[models.FailureGroup]:
        """Dead tasks whose work nobody has requeued, by what went wrong, the largest group first."""
        part = await self._call("failures", queue=queue)
        groups = part.failures
        while part.next is not None:
            part = await self._call("failures", queue=queue, beyond=part.next)
            groups += part.failures
        from tessera.triage.causes import merged

        return merged(groups)

    async def requeue_tasks(
        self,
        task_ids: Iterable[str],
        *,
        change_id: str | None = None,
        downstream: bool = False,
        from_scratch: bool = False,
        progress: Callable[[int], object] | None = None,
    ) -> models.Requeued:
        """Requeue any number of dead or cancelled tasks, in any order, 200 per transaction.

        Args:
            task_ids: The tasks' ids.
            change_id: Add the tasks to this earlier change, so that `undo_change` covers both.
            downstream: Also requeue the parents and dependents that died without their results.
            from_scratch: Do not inherit the named tasks' children, resume inputs or checkpoints.
            progress: Called after each transaction with the number of tasks handled so far.

        Returns:
            The successors' ids by the old ids, the reason for each task that was passed over, the
            `change_id`, and `warnings` about tasks that still miss a result.
        """
        from tessera.triage.bulk_requeue import BulkRequeue

        bulk = BulkRequeue(_listed_ids(task_ids), change_id, downstream=downstream, from_scratch=from_scratch)
        while (request := bulk.next_request()) is not None:
            bulk.record(await self._call("requeue_tasks", **request))
            if progress is not None and (handled := (len(bulk.requeued) + len(bulk.passed_over))):
                progress(handled)
        return bulk.result()

    async def cancel_tasks(
        self, task_ids: Iterable[str], reason: str, *, change_id: str | None = None, unstarted: bool = False
    ) -> models.CancelledTasks:
        """End tasks and their unfinished descendants, however many: 200 in a transaction. With `unstarted`
        those stay that somebody has ever claimed. The answer is like that of `requeue_tasks`.
        """
        cancelled: list[str] = []
        passed_over: dict[str, str] = {}
        descendants = 0
        for some in _batches(task_ids):
            answer = await self._call(
                "cancel_tasks", task_ids=some, reason=reason, change_id=change_id, unstarted=unstarted
            )
            change_id = answer.change_id
            cancelled += answer.cancelled
            descendants += answer.descendants
            passed_over |= answer.passed_over
        return models.CancelledTasks(
            change_id=change_id or "", cancelled=cancelled, descendants=descendants, passed_over=passed_over
        )

    async def dismiss_tasks(
        self, task_ids: Iterable[str], *, dismissed: bool = True, change_id: str | None = None
    ) -> models.Dismissed:
        """Note of dead tasks that they need nobody, however many; with `dismissed` False that they need
        somebody again. The answer is like that of `requeue_tasks`.
        """
        done: list[str] = []
        passed_over: dict[str, str] = {}
        for some in _batches(task_ids):
            answer = await self._call(
                "dismiss_tasks", task_ids=some, dismissed=dismissed, change_id=change_id
            )
            change_id = answer.change_id
            done += answer.dismissed
            passed_over |= answer.passed_over
        return models.Dismissed(change_id=change_id or "", dismissed=done, passed_over=passed_over)

    async def edit_tasks(
        self,
        task_ids: Iterable[str],
        *,
        brief: Mapping[str, Any] | None = None,
        title: str | None = None,
        priority: int | None = None,
        queue: str | None = None,
        delay_seconds: float | None = None,
        cancel_after_seconds: float | None = None,
        undo: str | None = None,
        change_id: str | None = None,
    ) -> models.Edited:
        """Change tasks that are ready or waiting, however many: their brief, title, priority or queue, the
        seconds from now until they may start (0: at once) or end by themselves (0: never). What is left out
        stays. `undo` takes back the edits of an earlier change instead. The answer is like that of
        `requeue_tasks`.
        """
        done: list[str] = []
        passed_over: dict[str, str] = {}
        for some in _batches(task_ids):
            answer = await self._call(
                "edit_tasks",
                task_ids=some,
                brief=brief,
                title=title,
                priority=priority,
                queue=queue,
                delay_seconds=delay_seconds,
                cancel_after_seconds=cancel_after_seconds,
                undo=undo,
                change_id=change_id,
            )
            change_id = answer.change_id
            done += answer.edited
            passed_over |= answer.passed_over
        return models.Edited(change_id=change_id or "", edited=done, passed_over=passed_over)

    async def change(self, change_id: str) -> models.Change:
        """What a change has done: the new tasks by the ids of those that were requeued, the cancelled, the
        dismissed and the edited.
        """
        part = await self._call("change", change_id=change_id)
        requeued, cancelled, dismissed = (part.requeued, part.cancelled, part.dismissed)
        edited = part.edited
        while part.next is not None:
            part = await self._call("change", change_id=change_id, beyond=part.next)
            requeued |= part.requeued
            cancelled += part.cancelled
            dismissed += part.dismissed
            edited += part.edited
        return models.Change(
            change_id=change_id,
            requeued=requeued,
            cancelled=cancelled,
            dismissed=dismissed,
            next=None,
            edited=edited,
        )

    async def undo_change(self, change_id: str) -> models.Undone:
        """Cancel the new tasks of a change that nobody has claimed, put the work of those that it has
        cancelled on their queues again, recall the dismissed ones, and give the edited ones back what they
        had.
        """
        done = await self.change(change_id)
        taken = await self.cancel_tasks(done.requeued.values(), f"undone: {change_id}", unstarted=True)
        again = await self.requeue_tasks(done.cancelled)
        recalled = await self.dismiss_tasks(done.dismissed, dismissed=False)
        restored = await self.edit_tasks(done.edited, undo=change_id)
        return models.Undone(
            cancelled=taken.cancelled,
            requeued=again.requeued,
            recalled=recalled.dismissed,
            passed_over={
                **taken.passed_over,
                **again.passed_over,
                **recalled.passed_over,
                **restored.passed_over,
            },
            restored=restored.edited,
            warnings=again.warnings,
        )

    async def workers(self) -> list[models.WorkerView]:
        """Who holds which tasks, since when, and whose lease has lapsed within the last hour; by name."""
        page = await self.workers_page()
        found = page.workers
        while page.next is not None:
            page = await self.workers_page(page.next)
            found += page.workers
        return list(found)

    async def workers_page(self, beyond: str | None = None) -> models.Workers:
        """Up to 1,000 of them; pass its `next` as `beyond` for the page that follows."""
        return await self._call("workers", beyond=beyond)

    async def costs(self, queue: str | None = None, since: str | None = None) -> models.Costs:
        """What model jobs have cost, by queue, worker, model and day; `since` is RFC 3339."""
        return await self._call("costs", queue=queue, since=since)

    async def set_retention(self, what: str, name: str, days: float | None) -> models.Term:
        """Keep the `tasks`, `outputs` or `events` of a queue, the `items` of a feed, or the replaced versions
        of a store's `records` or a bucket's `objects` for some days; None keeps them for good. The name `*`
        is each that has no term of its own. What is older is removed from then on: ask `expired` first.
        """
        return await self._call("set_retention", what=what, name=name, days=days)

    async def retention(self) -> models.Retention:
        """Every term, what it has removed so far, and the signed root of the receipts of removed tasks."""
        return await self._call("retention")

    async def expired(self, what: str, name: str, days: float) -> models.Expired:
        """How much a term would remove now. Nothing is removed, and no term is set."""
        return await self._call("expired", what=what, name=name, days=days)

    async def remove_expired(self) -> int:
        """Remove all that is older than its term now, instead of a little at a time; how many things went."""
        removed = 0
        while True:
            answer = await self._call("remove_expired")
            removed += answer.removed
            if not answer.more:
                return removed

    async def removed_task(self, task_id: str, size: int | None = None) -> models.RemovedTaskView:
        """What stays of a task that was removed: its receipts, each with its proof. That leads to today's
        root, or to the earlier one of `size` leaves.
        """
        return await self._call("removed_task", task_id=task_id, size=size)

    async def export_entries(
        self,
        what: str = "tasks",
        queues: Iterable[str] | None = None,
        *,
        limit: int = 1000,
        after: str | None = None,
        format: int = 1,
    ) -> models.Exported:
        """A page of `tasks` with all that belongs to them, of `notes` about queues or of `records`, as JSON
        values. Pass `next` as `after` for the page that follows. `export` gives all of it. Format 1 omits
        what its readers would reject; format 2 is complete, and also has `queues`, `removed`, `costs`,
        `pauses`, `schedules`, `feeds`, `buckets`, `objects` and `blobs`.
        """
        names = None if queues is None else ",".join(queues)
        newer = {} if format == 1 else {"format": format}
        return await self._call("export_entries", what=what, queues=names, limit=limit, after=after, **newer)

    async def import_entries(
        self,
        entries: Iterable[Mapping[str, Any]],
        *,
        finish: bool = False,
        queues: Iterable[str] | None = None,
        conflicts: Iterable[str] = (),
    ) -> models.Imported:
        """Import some entries of an export, in its order, all in one transaction. `finish` goes alone behind
        the last ones, and again while there is something `left`. It applies to `queues`, by default to all.
        Pass the `conflicts` of earlier calls. `import_lines` does all of that.
        """
        newer = {} if queues is None else {"queues": list(queues)}
        if taken := list(conflicts):
            newer["conflicts"] = taken
        return await self._call("import_entries", entries=list(entries), finish=finish, **newer)
