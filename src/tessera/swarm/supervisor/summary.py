"""The closing summary of `tessera up`: what has become of the user's tasks, and what to do next."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from tessera.features.user_tasks import acceptance
from tessera.features.user_tasks.reviews import questions as review_questions
from tessera.library import Tessera
from tessera.swarm import blockers
from tessera.swarm.dependencies import blocked
from tessera.swarm.dependencies.task_status import Status, UserTask, tally
from tessera.swarm.lifecycle.listing import read_title
from tessera.swarm.runners.task_costs import Used, spent_on
from tessera.swarm.supervisor.advice import LINES_MAX, Advice
from tessera.swarm.supervisor.progress import abridged

_PROBLEMS_MAX: Final = 3  # blocked tasks usually share one cause


def lines(store: Tessera, by_queue: Mapping[str, Sequence[UserTask]], advice: Advice) -> Iterator[str]:
    """Yield the lines of the summary that `tessera up` prints when it stops.

    Failed, blocked and waiting tasks come first, with suggested commands. A line of totals for each queue
    follows.
    """
    tasks = [task for tasks in by_queue.values() for task in tasks]
    yield from _failures(store, [task for task in tasks if task.status is Status.FAILED], advice)
    stuck = [task for task in tasks if task.status is Status.BLOCKED]
    yield from _blocked(store, [task for task in stuck if task.blockage is None], advice)
    yield from _blocked_by_dependencies(store, stuck, advice)
    pull_requests = [task for task in tasks if task.pull_request]
    for task in pull_requests[:LINES_MAX]:
        yield f"{read_title(store, task.task_ids[0])}: {task.pull_request}"
    if len(pull_requests) > LINES_MAX:
        yield f"{len(pull_requests) - LINES_MAX:,} more pull requests are open: {advice.command('top')}"
    parked = {
        task.last.task_id
        for task in tasks
        if task.status is Status.WAITING and task.last.wait_reason == "input"
    }
    questions = [
        asked
        for asked in (blockers.all_open_questions(store, None) if parked else ())
        if asked.task_id in parked
    ]
    reviews = {
        asked.task_id: task_id
        for asked in questions
        if (task_id := review_questions.task_of(asked.purpose, asked.subject))
    }
    for task_id in list(reviews.values())[:LINES_MAX]:
        yield f"needs review: {read_title(store, task_id)}: {advice.command('answer', task_id)}"
    if (more := len(reviews) - LINES_MAX) > 0:
        yield f"{more:,} more need review. To list them: {advice.command('answer')}"
    unaccepted = [
        (asked, task_id)
        for asked in questions
        if (task_id := acceptance.task_of(asked.purpose, asked.subject))
    ]
    for asked, task_id in unaccepted[:LINES_MAX]:
        yield f"needs acceptance: {abridged(asked.question)}"
        yield f"  To accept it (or answer refuse): {advice.command('answer', task_id, 'accept')}"
        yield f"  To send it back: {advice.command('retry', task_id, '-m', 'COMMENT')}"
    if unaccepted:
        yield "  Tasks that you add with `report=true` at the end of their line need no acceptance."
    if len(parked) > len(reviews) + len(unaccepted[:LINES_MAX]):
        yield f"Some tasks need an answer. To see the questions: {advice.command('answer')}"
    for queue, queue_tasks in by_queue.items():
        used = spent_on(store, queue)
        spent = (
            f"; {used.dollars}, {used.tokens:,} tokens" if used != Used() or store.costs(queue).looked else ""
        )
        yield f"{queue}: {tally(queue_tasks)}{spent}"


def _failures(store: Tessera, tasks: Sequence[UserTask], advice: Advice) -> Iterator[str]:
    recent = sorted(tasks, key=lambda task: task.last.updated_at)[-LINES_MAX:]
    for task in recent:
        last = task.last
        what = "failed" if last.task_id in task.task_ids else "could not land"
        yield f"{what}: {read_title(store, task.task_ids[0])}: {abridged(task.reason)}"
        if last.state == "dead":
            yield f"  To see why: {advice.command('logs', last.task_id)}"
        if last.state != "done":  # a refusal is final
            yield f"  To try again: {advice.command('retry', last.task_id)}"
    if more := len(tasks) - len(recent):
        yield f"{more:,} more have failed. To see why: {advice.command('tasks', 'failures')}"


def _blocked_by_dependencies(store: Tessera, tasks: Sequence[UserTask], advice: Advice) -> Iterator[str]:
    found = {task.blockage.question.question_id: task.blockage for task in tasks if task.blockage}
    largest = sorted(found.values(), key=lambda blockage: -len(blockage.task_ids))[:_PROBLEMS_MAX]
    for blockage in largest:
        yield f"blocked: {blocked.summarize(store, blockage)}"
        if blockage.dependency.retry_id:
            yield f"  To unblock: {advice.command(*blockage.fix)}"
    if more := len(found) - len(largest):
        yield f"{more:,} more failed tasks block others. To see them: {advice.command('status')}"
    if largest:
        first, title = largest[0], read_title(store, largest[0].question.task_id)
        yield f'  To start "{title}" anyway: {advice.command(*first.run_anyway)}'
        drop = advice.command("tasks", "cancel", first.question.task_id, "--reason", "dropped")
        yield f"  To drop it: {drop}"


def _blocked(store: Tessera, tasks: Sequence[UserTask], advice: Advice) -> Iterator[str]:
    by_problem: dict[str, list[UserTask]] = {}
    for task in tasks:
        first_line, _, details = task.reason.partition("\n")  # the first line names the task
        by_problem.setdefault(details.rpartition("\n")[0] or first_line, []).append(task)
    for problem, (task, *others) in list(by_problem.items())[:_PROBLEMS_MAX]:
        also = f" and {len(others):,} more" if others else ""
        yield f"blocked: {read_title(store, task.task_ids[0])}{also}: {problem}"
    if len(by_problem) > _PROBLEMS_MAX:
        yield f"To see the other problems: {advice.command('answer')}"
    if tasks:
        yield f"No work is lost. After you have fixed this, continue with: {advice.command('up', '--drain')}"
