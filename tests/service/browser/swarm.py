"""A busy store: 5,000 tasks in 50 queues, 21 dead tasks with three causes, questions, workers and costs."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import tessera

AREAS = ("billing", "data", "docs", "infra", "mobile", "research", "sales", "search", "security", "support")
WORK = ("build", "review", "summaries", "tests", "triage")
QUEUES = [f"{area}-{work}" for area in AREAS for work in WORK]
TASKS = 5_000
TITLES = (
    "Summarise the thread about invoice {}", "Review pull request {}", "Fix the flaky test {}",
    "Translate the notes of release {}", "Check invoice {} against the ledger", "Find duplicates in batch {}",
)  # fmt: skip
ERRORS = {
    "Timeout after {} s while reading https://api.example/pulls/{}": 11,
    "OSError: [Errno 28] No space left on device: '/tmp/build-{}/{}.tar'": 7,
    "RateLimitError: 429, the quota of {},000 tokens a minute is used up": 3,
}
QUESTIONS = (
    "Which of the two fixes shall I merge? Both pass the tests; the second changes the public interface.",
    "May I delete the branch release/1.4? Nobody has pushed to it since March.",
    "The invoice says 1,200 €, the contract 1,020 €. Which is right?",
)
TOP_PRIORITY = 100  # a priority high enough for the task to be claimed next


def fill(path: Path) -> None:
    """Create the store."""
    with tessera.open(str(path)) as store:
        for name in QUEUES:
            store.define_queue(name, max_attempts=1, lease_seconds=3_600, heartbeat_seconds=600)
        dead, questions = sum(ERRORS.values()), 21
        tasks = [_task(number) for number in range(TASKS - dead - questions)]
        for start in range(0, len(tasks), 1_000):
            store.enqueue_batch(tasks[start : start + 1_000])
        for number, name in enumerate(QUEUES):
            _finish(store, name, f"worker-{number % 12}")
        _fail(store)
        for number in range(questions):
            lease = _next(store, QUEUES[number * 7 % 50], f"claude-{number % 4}", number)
            question = QUESTIONS[number % len(QUESTIONS)]
            store.park(*lease, question, resume_within=3_600 * (number + 1))
        for number in range(40):
            _work(store, number)
        store.pause_queue("sales-build")


def _task(number: int) -> dict[str, Any]:
    name = QUEUES[number % len(QUEUES)]
    title = TITLES[number % len(TITLES)].format(1_000 + number)
    return {"queue": name, "kind": name.rpartition("-")[2], "brief": {"title": title, "n": number}}


def _finish(store: tessera.Tessera, queue: str, worker: str) -> None:
    leases = store.claim_batch(queue, worker, 60)
    store.submit_batch(
        {"task_id": lease.task_id, "fencing_token": 1, "output": "fine", "idempotency_key": lease.task_id}
        for lease in leases
    )


def _fail(store: tessera.Tessera) -> None:
    number = 0
    for error, times in ERRORS.items():
        for _ in range(times):
            number += 1
            queue = ("infra-build", "mobile-tests", "search-build")[number % 3]
            task_id, token = _next(store, queue, f"claude-{number % 4}", number)
            store.submit(task_id, token, None, task_id, ok=False, error=error.format(number, number))


def _next(store: tessera.Tessera, queue: str, worker: str, number: int) -> tuple[str, int]:
    """Enqueue a task and claim it."""
    store.enqueue({**_task(number), "queue": queue, "priority": TOP_PRIORITY})
    lease = store.claim(queue, worker)
    assert lease is not None
    return lease.task_id, lease.fencing_token


def _work(store: tessera.Tessera, number: int) -> None:
    lease = store.claim(QUEUES[number], f"claude-{number % 9}")
    assert lease is not None
    job = f"job-{number}"
    store.register_job(lease.task_id, lease.fencing_token, job, "opus" if number % 3 else "codex")
    store.update_job(job, "completed", {"input_tokens": 900}, cost_usd=number * 0.07 % 1.3)


if __name__ == "__main__":
    fill(Path(sys.argv[1]))
