"""Compose the commit message for a task's work: its title, the agents' summaries, and who wrote it.

Several tasks can contribute to one commit. Work that is sent back to an agent gets another *round*, whose
input has a `Returned` record with the cause. A *call*, the task of an agent that works for a workflow, can
also continue the work of an earlier call. `contributions` follows both kinds of link.

Why: docs/decisions/coding-agents.md#a-commit-describes-the-whole-change
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from tessera.changes.calls import CORRECTION, JSON_BLOCK, call_in
from tessera.changes.names import Cause
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.core.names import CALL_KIND
from tessera.core.text.safe_text import visible
from tessera.landing.lifecycle import agent_checkpoint, team_tasks
from tessera.landing.lifecycle.work import Returned, returned_in, stored_output
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.worker import Context

SUMMARY_CHARS_MAX: Final = 4_000
LINE_CHARS_MAX: Final = 72  # of a wrapped body
HINT: Final = (
    "The commit message is the task's title, followed by your final message. Correct the part that the hook"
    " objects to. To choose another subject, put a line such as `Subject: fix: handle empty input` in your"
    " final message. A line such as `Signed-off-by: NAME <ADDRESS>` or `Refs: ID` there becomes a trailer."
)
INTERIM_SUBJECTS: Final = ("Unfinished: ", "Unfinished work ")  # of Tessera's commits that only save work
_SUBJECT: Final = re.compile(r"^[ *`]*Subject:[ *]*(\S.{0,200}?)[ *`]*$\n?", re.MULTILINE)
# Such as [skip ci], [actions skip], [no ci], GitHub's trailer skip-checks, and Azure's ***NO_CI***.
_SERVICE: Final = r"(?:ci|actions|azp|azpipelines|azurepipelines|appveyor|netlify|travis(?:[ -]?ci)?)"
_CI_MARKER: Final = re.compile(
    rf"\[\s*(?:(?:skip|no)[\s_-]*{_SERVICE}|{_SERVICE}[\s_-]*skip)\s*\]|skip-checks\s*:|\*{{3}}NO_CI\*{{3}}",
    re.IGNORECASE,
)
# Other lines of a summary, such as "Tests: 3 passed", only look like trailers.
_STATED_TRAILER: Final = re.compile(
    r"^[ `]*((?!Continued|Repaired)[\w-]+-by|Change-Id|Refs|Ticket): +(\S.{0,200}?)[ `]*$\n?",
    re.MULTILINE | re.IGNORECASE,
)
_TRAILER_BLOCK: Final = re.compile(r"\n\n(?:[\w-]+: .*\n?)+\Z")
RESOLVES_CONFLICTS: Final = "resolve conflicts"  # the purpose of a pull request's round
_WITHOUT_AGENT: Final = (Cause.TAKE_OVER, Cause.HAND_BACK, Cause.RESUMED)


def compose(title: str, answers: Sequence[str], trailers: Iterable[tuple[str, str | None]]) -> str:
    """Build a commit message from the task's `title`, the agent's `answers` and `trailers`.

    There are several answers, oldest first, if the agent has revised its work. A trailer without a value is
    omitted.
    """
    subjects = [subject for text in answers for subject in subjects_in(text)]
    texts = [_SUBJECT.sub("", summary_of(text)) for text in answers]
    summaries = dict.fromkeys(_STATED_TRAILER.sub("", text).strip() for text in texts)
    stated = [trailer for text in texts for trailer in _STATED_TRAILER.findall(text)]
    paragraphs = [subjects[-1] if subjects else title, *filter(None, summaries)]
    # Tessera's trailers get their own paragraph, even if the summary ends in lines such as "Tests: 3 passed".
    return without_ci_markers(
        "\n\n".join([*paragraphs, "\n".join(dict.fromkeys(_lines([*trailers, *stated])))]).rstrip() + "\n"
    )


def subjects_in(answer: str) -> list[str]:
    """Return the subjects that an agent has chosen in its final answer."""
    return _SUBJECT.findall(answer)


def with_subject(message: str, subject: str) -> str:
    """Replace the first line of a commit message."""
    return without_ci_markers(subject) + "\n" + message.partition("\n")[2]


def wrapped(message: str) -> str:
    """Break the long lines of a commit message's body. Long words and trailers stay whole."""
    block = _TRAILER_BLOCK.search(message)
    subject, *body = message[: block.start() if block else None].split("\n")
    wrapper = textwrap.TextWrapper(LINE_CHARS_MAX, break_long_words=False, break_on_hyphens=False)
    return "\n".join([subject, *map(wrapper.fill, body)]) + (block[0] if block else "")


def body_of(message: str) -> str:
    """Return a commit message without its subject and trailers."""
    return _TRAILER_BLOCK.sub("", message.rstrip()).partition("\n")[2].strip()


def without_ci_markers(text: str) -> str:
    """Reword the markers with which a commit message switches CI off: "[skip ci]" becomes "(skip ci)"."""
    return _CI_MARKER.sub(lambda marker: f"({marker[0].strip('[]*:')})", text)


def summary_of(answer: str) -> str:
    """Return the part of an agent's final answer that belongs in a commit message."""
    earlier_lines, _, last_line = answer.rstrip().rpartition("\n")
    if last_line.lstrip(" *`_#").strip(" *`_.") == "DONE":  # the marker of success, perhaps in Markdown
        answer = earlier_lines
    text = "\n".join(visible(line.expandtabs()) for line in answer.strip().splitlines())
    return text if len(text) <= SUMMARY_CHARS_MAX else f"{text[:SUMMARY_CHARS_MAX]}…"


def with_trailers(message: str, trailers: Iterable[tuple[str, str | None]]) -> str:
    """Append `trailers` to a commit message, skipping any that it already has."""
    message = message.rstrip()
    block = _TRAILER_BLOCK.search(message)
    new = [line for line in dict.fromkeys(_lines(trailers)) if not block or line not in block[0].splitlines()]
    return "\n".join([message if block else f"{message}\n", *new]).rstrip() + "\n"


def trailers_of(message: str) -> list[tuple[str, str]]:
    """Return the keys and values of a message's trailers."""
    block = _TRAILER_BLOCK.search(message.rstrip())
    lines = block[0].split("\n")[2:] if block else []  # the block starts with two newlines
    return [(key, value) for key, _, value in (line.partition(": ") for line in lines)]


def _lines(trailers: Iterable[tuple[str, str | None]]) -> list[str]:
    return [f"{key}: {' '.join(value.split())}" for key, value in trailers if value]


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
        ("Task", team_tasks.attempts_of(task)[0]),
        ("Agent", author.agent),
        ("Model", author.model),
        *(("Continued-By", name) for name in continued_by),
        *(("Repaired-By", name) for name in repaired_by),
    ]
    return compose(title, [part.summary for part in parts], trailers)


def earlier_message(context: Context, saved: agent_checkpoint.Checkpoint) -> str:
    """Return the commit message of the work that the leased task continues, or "" if none is known."""
    store = context.store
    output = {"includes": saved.includes}
    history = contributions(store, store.task(context.lease.task_id), output)
    return history[-2].message if len(history) > 1 else ""  # the last is the leased task itself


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
        first = returned_in(task.brief) or call_in(task.brief)
        parts.append(Contribution(*_named_in(output), JSON_BLOCK.sub("", first.summary)))
    return parts[::-1]


def _continued_task(store: Tessera, task: TaskView, output: dict[str, Any]) -> TaskView | None:
    """Return the earlier round or call from whose unlanded work a task started."""
    returned = returned_in(task.brief)
    after = call_in(task.brief).after
    if returned and returned.task and returned.branch:
        return store.task(team_tasks.attempts_of(task)[-2], follow=True)  # the previous round
    if after and after["commit"] in output.get("includes", ()):
        # The second to last part of a branch's name identifies its task.
        return store.task(after["branch"].split("/")[-2])
    return None


def _contribution(store: Tessera, task: TaskView, output: dict[str, Any]) -> Contribution:
    returned = returned_in(task.brief)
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
    model_calls = [] if saved.model else store.jobs(task.task_id, limit=PAGE_MAX).jobs
    return saved.program, model_calls[-1].model if model_calls and model_calls[
        -1
    ].model != saved.program else saved.model


def _named_in(output: dict[str, Any]) -> tuple[str | None, str | None]:
    """Return the author in an output's commit message. This is a fallback, because hooks can rewrite it."""
    trailers = dict(trailers_of(output.get("message", "")))
    return trailers.get("Agent"), trailers.get("Model")
