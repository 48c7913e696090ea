"""Find out who wrote a change and what each run did, for its commit message and its provenance statement.

Why: docs/decisions/coding-agents.md#a-commit-describes-the-whole-change
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from tessera.changes.calls import CALL_KIND, CORRECTION, JSON_BLOCK, call_in
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.landing.lifecycle import agent_checkpoint, commit_message, tasks
from tessera.landing.lifecycle.work import Cause, Returned, split_brief, stored_output
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.worker import Context

RESOLVES_CONFLICTS: Final = "resolve conflicts"  # the purpose of a pull request's round
_WITHOUT_AGENT: Final = (Cause.TAKE_OVER, Cause.HAND_BACK, Cause.RESUMED)


class Contribution(NamedTuple):
    """One task's part in a change. `summary` is empty if it does not describe the change."""

    agent: str | None
    model: str | None
    summary: str = ""
    is_repair: bool = False
    message: str = ""

    @property
    def name(self) -> str:
        """The agent and its model, such as "codex (gpt-5.5)"."""
        return f"{self.agent} ({self.model})" if self.model else self.agent or ""


def message_for(context: Context, saved: agent_checkpoint.Checkpoint, title: str, answer: str) -> str:
    """Compose the commit message for the leased task's work, including the earlier work that it continues."""
    task = context.store.task(context.lease.task_id)
    parts = contributions(context.store, task, {"answer": answer, "includes": saved.includes})
    author, continued_by, repaired_by = roles(parts)
    trailers = [
        ("Task", tasks.attempts_of(task)[0]),
        ("Agent", author.agent),
        ("Model", author.model),
        *(("Continued-By", name) for name in continued_by),
        *(("Repaired-By", name) for name in repaired_by),
    ]
    return commit_message.compose(title, [part.summary for part in parts], trailers)


def earlier_message(context: Context, saved: agent_checkpoint.Checkpoint) -> str:
    """Return the commit message of the work that the leased task continues, or "" if none is known."""
    store = context.store
    output = {"includes": saved.includes}
    parts = contributions(store, store.task(context.lease.task_id), output)
    return parts[-2].message if parts[1:] else ""


def roles(parts: Sequence[Contribution]) -> tuple[Contribution, tuple[str, ...], tuple[str, ...]]:
    """Return a change's author, and the names of the other agents that continued it and that repaired it."""
    author = next((part for part in parts if part.agent and not part.is_repair), Contribution(None, None))
    others = [part for part in parts if part.agent and part.name != author.name]
    return (
        author,
        tuple(dict.fromkeys(part.name for part in others if not part.is_repair)),
        tuple(dict.fromkeys(part.name for part in others if part.is_repair)),
    )


def contributions(store: Tessera, task: TaskView, output: dict[str, Any]) -> list[Contribution]:
    """Return the contributions to a task's `output`, oldest first. The last is that of the task itself."""
    parts = [_contribution(store, task, output)]
    try:
        while earlier := _continued_task(store, task, output):
            output = stored_output(store, earlier.task_id) or {}
            task = earlier
            parts.append(_contribution(store, task, output))
    except (NotFound, Forbidden, ScopeDenied):  # removed by retention, or in another key's queue
        first = split_brief(task.brief)[1] or call_in(task.brief)
        parts.append(Contribution(*_named_in(output), JSON_BLOCK.sub("", first.summary)))
    return parts[::-1]


def _continued_task(store: Tessera, task: TaskView, output: dict[str, Any]) -> TaskView | None:
    """Return the earlier round or call from whose unlanded work a task started."""
    returned = split_brief(task.brief)[1]
    after = call_in(task.brief).after
    if returned and returned.task and returned.branch:
        return store.task(tasks.attempts_of(task)[-2], follow=True)
    if after and after["commit"] in output.get("includes", ()):
        return store.task(after["branch"].split("/")[-2])
    return None


def _contribution(store: Tessera, task: TaskView, output: dict[str, Any]) -> Contribution:
    returned = split_brief(task.brief)[1]
    summary = str(output.get("answer") or "")
    if task.kind == CALL_KIND:
        is_correction = not returned and str(task.brief.get("prompt")).startswith(CORRECTION)
        summary = "" if is_correction else JSON_BLOCK.sub("", summary)
    if returned and returned.cause in _WITHOUT_AGENT:
        return Contribution(None, None, "" if returned.cause == Cause.RESUMED else summary)
    saved = agent_checkpoint.read(store.handover(task.task_id).checkpoint)
    return Contribution(
        *(_agent_of(store, task, saved) if saved else _named_in(output)),
        "" if returned and ((saved and saved.is_reply) or _resolves_conflicts(returned)) else summary,
        is_repair=returned is not None and returned.cause != Cause.REDO,
        message=output.get("message", ""),
    )


def _resolves_conflicts(returned: Returned) -> bool:
    if returned.cause == Cause.PULL_REQUEST and returned.pull_request:
        return returned.pull_request.purpose == RESOLVES_CONFLICTS
    # The cause of a conflict that counts as a round is the same as that of a failed check.
    return returned.cause == Cause.CONFLICT or returned.why.startswith(("Conflicts in ", "Conflicts with "))


def _agent_of(
    store: Tessera, task: TaskView, saved: agent_checkpoint.Checkpoint
) -> tuple[str | None, str | None]:
    """Return a task's agent program and model. A model that was not configured comes from reported usage."""
    jobs = [] if saved.model else store.jobs(task.task_id, limit=PAGE_MAX).jobs
    return saved.program, jobs[-1].model if jobs and jobs[-1].model != saved.program else saved.model


def _named_in(output: dict[str, Any]) -> tuple[str | None, str | None]:
    """Return the author in an output's commit message. This is a fallback, because hooks can rewrite it."""
    trailers = dict(commit_message.trailers_of(output.get("message", "")))
    return trailers.get("Agent"), trailers.get("Model")
