"""A realistic store: six days of work in a dozen queues, recorded under a simulated clock.

The worker `gpu-3` is nine times slower than the others. Attempts in `invoice-extract` began to fail 14 hours
ago. 21 tasks are dead, of three causes, and so is one branch of the workflow `report`. A team works in the
queue `tasks`.
"""

from __future__ import annotations

import heapq
import math
import random
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

import tessera
from tessera.core.names import TEAM_QUEUE
from tessera.core.runtime import real_runtime
from tests.server.pages import job_sample
from tests.server.pages.job_sample import SampleJobs
from tests.support import team_store

Activity = Iterator[float]  # yields the seconds that pass between its operations
HOUR = 3_600
DAYS = 6
FAILING_HOURS = 14
# Each queue's kind, title, typical seconds and model.
QUEUES = {
    "invoice-extract": ("extract", "Extract the line items of invoice {}", 14, "claude-haiku"),
    "invoice-match": ("match", "Check invoice {} against the ledger", 8, "claude-haiku"),
    "support-triage": ("triage", "Triage support ticket {}", 6, "claude-haiku"),
    "support-reply": ("reply", "Draft a reply to ticket {}", 25, "claude-sonnet"),
    "code-review": ("review", "Review pull request {}", 95, "claude-opus"),
    "flaky-tests": ("fix", "Fix the flaky test in build {}", 210, "gpt-codex"),
    "infra-build": ("build", "Build and scan image {}", 70, None),
    "docs-translate": ("translate", "Translate the notes of release {}", 40, "claude-sonnet"),
    "search-index": ("index", "Reindex shard {}", 18, None),
    "research": ("summarise", "Summarise interview {}", 55, "claude-opus"),
    "security-audit": ("audit", "Audit the dependencies of service {}", 120, "claude-sonnet"),
    "sales-enrich": ("enrich", "Enrich lead {}", 10, "claude-haiku"),
}
DOLLARS_PER_TOKEN = {"claude-haiku": 2e-6, "claude-sonnet": 7e-6, "claude-opus": 2e-5, "gpt-codex": 6e-6}
WORKERS = ("gpu-1", "gpu-2", "gpu-3", "eu-west-1", "eu-west-2", "us-east-1", "us-east-2")
TIMEOUT = "Timeout after 30 s while reading https://ocr.example/pages/{}"
DEATHS = (
    ("invoice-extract", TIMEOUT, 11),
    ("infra-build", "OSError: [Errno 28] No space left on device: '/tmp/build-{}/image.tar'", 7),
    ("support-reply", "RateLimitError: 429, the quota is used up (request {})", 3),
)
QUESTIONS: tuple[tuple[str, str, dict[str, Any] | None], ...] = (
    ("code-review", "May I delete the branch release/1.4? Its last push was in March.", {"type": "boolean"}),
    (
        "invoice-match",
        "The invoice says €1,200, the contract €1,020. Which is right?",
        {"enum": [1200, 1020]},
    ),
    ("flaky-tests", "Both fixes pass the tests, but the second changes the API. Which do you prefer?", None),
)
# The kind and title of each task beside the report's 60 summaries, and the positions of those that it needs.
REPORT_BRANCHES: tuple[tuple[str, str, tuple[int, ...]], ...] = (
    ("export", "Export the revenue figures", ()),
    ("fetch", "Fetch the support tickets", ()),
    ("survey", "Evaluate the survey", ()),
    ("chart", "Draw the revenue charts", (0,)),
    ("analyse", "Analyse customer satisfaction", (1, 2)),
)
EXPIRED_TOKEN = "HTTP 401: the token has expired"
TRANSCRIPT = (
    {"kind": "message", "text": "I will reproduce the failure first."},
    {"kind": "command", "text": "pytest tests/test_checkout.py -x"},
    {"kind": "output", "text": "FAILED tests/test_checkout.py::test_total - assert 19.99 == 20.0"},
)


def fill(path: Path, tasks: int = 3_000) -> None:
    """Create the store, with about `tasks` finished tasks."""
    _record(path, lambda store: History(store).activities(tasks))


def fill_with_jobs(path: Path) -> None:
    """Create a store that has only a lead's jobs, three of which need the user."""
    _record(
        path, lambda store: [(job_sample.SECONDS, job_sample.five_jobs(SampleJobs(store, TEAM_QUEUE), {}))]
    )


def _record(path: Path, activities: Callable[[tessera.Tessera], Iterable[tuple[float, Activity]]]) -> None:
    """Run activities under a simulated clock. Each comes with the seconds ago that it starts."""
    runtime = real_runtime()
    end = runtime.now_us()
    now = end - DAYS * 24 * HOUR * 1_000_000
    with tessera.open(str(path), runtime=replace(runtime, now_us=lambda: now, scripted=True)) as store:
        order = count()
        due = [(end - int(ago * 1e6), next(order), work) for ago, work in activities(store)]
        heapq.heapify(due)
        while due and due[0][0] <= end:
            at, _, work = heapq.heappop(due)
            now = at
            if (seconds := next(work, None)) is not None:
                heapq.heappush(due, (at + int(seconds * 1e6), next(order), work))


class History:
    """The activities that make up the sample."""

    def __init__(self, store: tessera.Tessera) -> None:
        self._store = store
        self._random = random.Random(7)
        self._numbers = count(4_100)
        self._jobs = count(1)
        self._occupied: set[str] = set()  # queues with a task to claim; a second could be claimed instead
        for name in (*QUEUES, "reports"):
            store.define_queue(
                name,
                max_attempts=3,
                lease_seconds=HOUR,
                heartbeat_seconds=600,
                miss_limit=6,
                backoff_cap_seconds=5,
            )

    def activities(self, tasks: int) -> Iterator[tuple[float, Activity]]:
        """Yield each activity with the seconds ago that it starts."""
        hours = range(DAYS * 24)
        busy = [1.3 + math.sin(hour * math.tau / 24 + 1) for hour in hours]
        for hour in self._random.choices(hours, busy, k=tasks):
            [queue] = self._random.choices(list(QUEUES), [1 / (rank + 2) for rank in range(len(QUEUES))])
            outage = queue == "invoice-extract" and hour < FAILING_HOURS
            failures = self._random.randint(1, 2) if outage else int(self._random.random() < 0.01)
            yield (hour + self._random.random()) * HOUR + 60, self._task(queue, failures, TIMEOUT)
        for queue, error, deaths in DEATHS:
            for _ in range(deaths):
                yield self._random.uniform(1.5, FAILING_HOURS) * HOUR, self._task(queue, 3, error)
        yield 3 * HOUR, self._workflow()
        yield 15, self._latest_parts()
        yield 2 * HOUR, self._durable()
        for index, question in enumerate(QUESTIONS):
            yield 2_400 - 900 * index, self._question(*question)
        for index, queue in enumerate(list(QUEUES)[:6]):
            yield 30 + 25 * index, self._running(queue, WORKERS[index], (index + 2) / 9)
        yield team_store.SAMPLE_SECONDS + 40, team_store.activity(self._store)
        yield 20, self._backlog()

    def _enqueue(self, queue: str, priority: int) -> int:
        number = next(self._numbers)
        (kind, title, *_) = QUEUES[queue]
        self._store.enqueue(queue=queue, kind=kind, brief={"title": title.format(number)}, priority=priority)
        return number

    def _begin(self, queue: str, worker: str) -> tuple[str, int]:
        """Enqueue a task ahead of all others, and claim it."""
        self._enqueue(queue, 2)
        return self._claim(queue, worker)

    def _claim(self, queue: str, worker: str) -> tuple[str, int]:
        lease = self._store.claim(queue, worker)
        assert lease is not None
        return lease.task_id, lease.fencing_token

    def _task(self, queue: str, failures: int, error: str) -> Activity:
        """Run a task that fails `failures` times."""
        *_, seconds, model = QUEUES[queue]
        while queue in self._occupied:
            yield 20
        self._occupied.add(queue)
        number = self._enqueue(queue, 1)
        for attempt in range(min(failures + 1, 3)):
            yield 6 + self._random.expovariate(1 / 5)
            worker = self._random.choice(WORKERS)
            lease = self._claim(queue, worker)
            if not failures:
                self._occupied.remove(queue)
            yield seconds * self._random.lognormvariate(0, 0.3) * (9 if worker == "gpu-3" else 1)
            self._charge(lease, model, seconds)
            if attempt < failures:
                self._store.submit(*lease, None, f"{number}-{attempt}", ok=False, error=error.format(number))
            else:
                summary = self._random.choice(("No problems found", "Found a duplicate charge", "Sent on"))
                self._store.submit(*lease, {"summary": f"{summary} in item {number}."}, str(number))
        if failures:
            self._occupied.remove(queue)

    def _charge(self, lease: tuple[str, int], model: str | None, seconds: float) -> None:
        if model is not None:
            job = f"job-{next(self._jobs)}"
            tokens = int(seconds * self._random.uniform(200, 500))
            self._store.register_job(*lease, job, model)
            usage = {"input_tokens": tokens, "output_tokens": tokens // 8}
            self._store.update_job(job, "completed", usage, cost_usd=tokens * DOLLARS_PER_TOKEN[model])

    def _workflow(self) -> Activity:
        """Split the task `report` into branches: one is done, one has failed, one asks and one fans out."""
        brief = {"title": "Write the quarterly report"}
        self._store.enqueue(queue="reports", kind="report", brief=brief, task_id="report")
        lease = self._claim("reports", "eu-west-1")
        yield 40
        parts = [{"kind": "summarise", "brief": {"title": f"Summarise account {n}"}} for n in range(1, 61)]
        branches = [
            {"kind": kind, "brief": {"title": title}, "after": [60 + n for n in after], "priority": 1}
            for kind, title, after in REPORT_BRANCHES
        ]
        merge = {"kind": "merge", "brief": {"title": "Merge the summaries"}, "after": list(range(60))}
        publish = {"kind": "publish", "brief": {"title": "Publish the report"}, "after": [63, 64, 65]}
        self._store.split(*lease, [*parts, *branches, merge, publish])
        revenue, tickets, survey = (self._claim("reports", worker) for worker in WORKERS[3:6])
        yield 620
        self._store.submit(*revenue, {"rows": 1_840}, "revenue")
        charts = self._claim("reports", WORKERS[3])
        yield 540
        self._store.submit(*tickets, None, "tickets", ok=False, error=EXPIRED_TOKEN, retry=False)
        yield 480
        self._charge(survey, "claude-opus", 90)
        self._store.park(*survey, "Include the 12 late responses?", input_schema={"type": "boolean"})
        yield 300
        self._charge(charts, "claude-sonnet", 120)
        self._store.submit(*charts, {"charts": 6}, "charts")
        for index in range(41):
            lease = self._claim("reports", WORKERS[index % 2])
            yield self._random.uniform(140, 270)
            self._charge(lease, "claude-sonnet", 30)
            self._store.submit(*lease, "The account is healthy.", f"part-{index}")

    def _latest_parts(self) -> Activity:
        yield 1
        for worker in WORKERS[:2]:
            self._claim("reports", worker)

    def _durable(self) -> Activity:
        """Run the task `onboarding`, which records its steps."""
        brief = {"title": "Onboard the customer Globex"}
        self._store.define_queue("onboarding", lease_seconds=HOUR, heartbeat_seconds=600)
        self._store.enqueue(queue="onboarding", kind="onboard", brief=brief, task_id="onboarding")
        lease = self._claim("onboarding", "us-east-1")
        for name, seconds in (("fetch_contract", 4), ("extract_terms", 38), ("draft_welcome", 21)):
            yield seconds
            step = {"key": name, "name": name, "output": "ok", "duration_seconds": seconds}
            priced = {"model": "claude-sonnet", "input_tokens": seconds * 300, "cost_usd": seconds / 500}
            self._store.record_steps(*lease, [step if name == "fetch_contract" else {**step, **priced}])
        self._store.submit(*lease, {"account": "globex"}, "onboarding")

    def _question(self, queue: str, question: str, schema: dict[str, Any] | None) -> Activity:
        lease = self._begin(queue, "eu-west-2")
        yield 45
        self._store.park(*lease, question, resume_within=30 * HOUR, input_schema=schema)

    def _running(self, queue: str, worker: str, fraction: float) -> Activity:
        lease = self._begin(queue, worker)
        yield 10
        self._store.heartbeat(*lease, progress=f"Step {round(fraction * 9)} of 9", fraction=fraction)
        self._store.append_transcript(*lease, 1, TRANSCRIPT)

    def _backlog(self) -> Activity:
        """Leave ready tasks, a paused queue, schedules and a limit."""
        yield 19
        self._store.pause_queue("sales-enrich")
        for queue in ("sales-enrich",) * 12 + ("search-index", "docs-translate", "research"):
            self._enqueue(queue, 0)
        for name, queue, cron in (
            ("nightly-audit", "security-audit", "0 3 * * *"),
            ("weekly-reindex", "search-index", "30 6 * * 1"),
        ):
            task = {"queue": queue, "kind": QUEUES[queue][0], "brief": {}}
            self._store.define_schedule(name, task=task, cron=cron, timezone="Europe/Berlin")
        self._store.define_limit("infra-build", kind="build", at_once=3)
