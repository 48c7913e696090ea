"""Compose the commit message for a task's work: its title, its summary, and who wrote it.

Several agents can contribute to one commit. Work that is sent back gets another *round*. A *call*, the task
of an agent that works for a workflow, can also continue the work of an earlier call. `contributions` follows
both. A round that changes files summarizes the whole change again, so earlier claims do not outlive it.

Why: docs/decisions/coding-agents.md#a-commit-describes-the-whole-change
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from tessera.changes.assignments import CORRECTION, JSON_BLOCK
from tessera.changes.change import Cause, Change
from tessera.changes.lookups import find_change
from tessera.changes.models import Round, StoredChange
from tessera.core.limits import PAGE_MAX
from tessera.core.names import CALL_KIND
from tessera.core.text.safe_text import visible
from tessera.landing.lifecycle import agent_checkpoint, workflow_steps
from tessera.landing.lifecycle.held_change import held
from tessera.landing.lifecycle.work import work_in
from tessera.library import Tessera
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
HAS_CONFLICTS: Final = "has_conflicts"  # in the merge worker's checkpoint: the next round only resolves them
_OBJECTIONS: Final = (Cause.REVIEWER, Cause.PERSON, Cause.REDO)
_WITHOUT_AGENT: Final = (Cause.TAKE_OVER, Cause.HAND_BACK)


def compose(
    title: str,
    answers: Sequence[str],
    trailers: Iterable[tuple[str, str | None]],
    replaced: Sequence[str] = (),
) -> str:
    """Build a commit message from the task's `title`, the agent's `answers` and `trailers`.

    There are several answers, oldest first, if a workflow's calls have built on each other. Of the earlier,
    `replaced` answers, only the subject and the trailers are kept. A trailer without a value is omitted.
    """
    subjects = [subject for text in (*replaced, *answers) for subject in subjects_in(text)]
    texts = [_SUBJECT.sub("", summary_of(text)) for text in (*replaced, *answers)]
    summaries = dict.fromkeys(_STATED_TRAILER.sub("", text).strip() for text in texts[len(replaced) :])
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
    """One round's part in a change. `summary` is empty if it does not describe the change."""

    agent: str | None
    model: str | None
    summary: str = ""
    is_repair: bool = False
    message: str = ""
    is_whole: bool = False  # its summary replaces the earlier ones

    @property
    def name(self) -> str:
        """The agent and its model, such as "codex (gpt-5.5)"."""
        return f"{self.agent} ({self.model})" if self.model else self.agent or ""


def message_for(context: Context, saved: agent_checkpoint.Checkpoint, title: str, answer: str) -> str:
    """Compose the commit message for the leased task's work, including the earlier work that it continues.

    If `saved` has no model, it gets the one from the reported usage, so that later rounds can name it too.
    """
    jobs = [] if saved.model else context.store.jobs(context.lease.task_id, limit=PAGE_MAX).jobs
    own_jobs = [job for job in jobs if job.created_at >= held(context).change.since]  # not a reviewer's
    if own_jobs and own_jobs[-1].model != saved.program:
        saved.model = own_jobs[-1].model
    parts = _running_contributions(context, saved, answer)
    author, continued_by, repaired_by = roles(parts)
    trailers = [
        ("Task", workflow_steps.first_id(held(context).change)),
        ("Agent", author.agent),
        ("Model", author.model),
        *(("Continued-By", name) for name in continued_by),
        *(("Repaired-By", name) for name in repaired_by),
    ]
    standing = standing_summaries(parts)
    replaced = [part.summary for part in parts[: len(parts) - len(standing)]]
    return compose(title, standing, trailers, replaced)


def standing_summaries(parts: Sequence[Contribution]) -> list[str]:
    """Return the summaries that no later one has replaced, oldest first. Some may be empty."""
    first = max((index for index, part in enumerate(parts) if part.is_whole), default=0)
    return [part.summary for part in parts[first:]]


def earlier_message(context: Context, saved: agent_checkpoint.Checkpoint) -> str:
    """Return the commit message of the work that the leased task continues, or "" if none is known."""
    history = _running_contributions(context, saved, "")
    return history[-2].message if len(history) > 1 else ""  # the last is the running round


def _running_contributions(
    context: Context, saved: agent_checkpoint.Checkpoint, answer: str
) -> list[Contribution]:
    found = held(context)
    output = {"answer": answer, "includes": saved.includes}
    running = Round(
        found.change.round, found.task.task_id, found.task.worker, output, msgspec.to_builtins(saved)
    )
    return contributions(context.store, found, running)


def roles(parts: Sequence[Contribution]) -> tuple[Contribution, tuple[str, ...], tuple[str, ...]]:
    """Return a change's author, and the names of the other agents that continued it and that repaired it."""
    author = next((part for part in parts if part.agent and not part.is_repair), Contribution(None, None))
    others = [part for part in parts if part.agent and part.name != author.name]
    return (
        author,
        tuple(dict.fromkeys(part.name for part in others if not part.is_repair)),
        tuple(dict.fromkeys(part.name for part in others if part.is_repair)),
    )


def contributions(store: Tessera, found: StoredChange, last: Round) -> list[Contribution]:
    """Return the contributions to the work of a change's round `last`, oldest first. Its own is the last."""
    change = found.change
    continues = change.returned and change.returned.branch
    earlier = [each for each in found.rounds if continues and each.number < last.number]
    rounds = [*(each for each in earlier if work_in(each.output)), last]
    parts = [_contribution(store, found, each) for each in rounds]
    output = rounds[0].output or {}
    call_id = _continued_call(change, output)
    if call_id is None:
        return parts
    call = find_change(store, call_id)
    if call and call.rounds:
        return [*contributions(store, call, call.rounds[-1]), *parts]
    first = change.returned or change.assignment  # retention has removed the call, or the key cannot read it
    return [Contribution(*_named_in(output), JSON_BLOCK.sub("", first.summary)), *parts]


def _continued_call(change: Change, output: dict[str, Any]) -> str | None:
    """Return the id of the earlier call from whose unlanded work a change started."""
    returned = change.returned
    after = change.assignment.after
    if returned and returned.tasks and returned.branch:
        return returned.tasks[-1]
    if after and after["commit"] in output.get("includes", ()):
        # The second to last part of a branch's name identifies its task.
        return str(after["branch"].split("/")[-2])
    return None


def _contribution(store: Tessera, found: StoredChange, of_round: Round) -> Contribution:
    output = of_round.output or {}
    cause = cause_of(found.change, of_round)
    summary = str(output.get("answer") or "")
    if found.task.kind == CALL_KIND:
        is_correction = not cause and str(found.task.brief.get("prompt")).startswith(CORRECTION)
        summary = "" if is_correction else JSON_BLOCK.sub("", summary)
    if cause in _WITHOUT_AGENT:
        return Contribution(None, None, summary)
    saved = agent_checkpoint.read(of_round.agent)
    is_aside = bool(cause) and ((saved and saved.is_reply) or _resolves_conflicts(store, found, of_round))
    # By giving a subject, an agent corrects the message even in a round that describes no code.
    if is_aside and not subjects_in(summary):
        summary = ""
    is_outdated = cause in _OBJECTIONS and not is_aside  # no summary is better than a rejected one
    return Contribution(
        *((saved.program, saved.model) if saved else _named_in(output)),
        summary,
        is_repair=cause not in (None, Cause.REDO),
        message=output.get("message", ""),
        is_whole=bool(cause) and (_has_body(summary) or is_outdated),
    )


def _has_body(answer: str) -> bool:
    """Return True if an answer has more than a subject and trailers."""
    return bool(_STATED_TRAILER.sub("", _SUBJECT.sub("", summary_of(answer))).strip())


def cause_of(change: Change, of_round: Round) -> str | None:
    """Return the `Cause` of one of a change's rounds, or None if that began new work."""
    causes = change.returned.causes if change.returned else ()
    later_rounds = change.round - of_round.number
    return causes[-1 - later_rounds] if later_rounds < len(causes) else None


def _resolves_conflicts(store: Tessera, found: StoredChange, of_round: Round) -> bool:
    """Return True if a round was only to resolve conflicts. Its cause alone does not always say so."""
    if cause_of(found.change, of_round) in (Cause.CONFLICT, Cause.RESOLUTION):
        return True
    returned = found.change.returned
    earlier = [each for each in found.rounds if each.number < of_round.number]
    if returned and returned.tasks and (landing := workflow_steps.landing_of(store, returned.tasks[-1])):
        earlier = landing.rounds
    saved = earlier[-1].landing if earlier else None
    return isinstance(saved, dict) and bool(saved.get(HAS_CONFLICTS))


def _named_in(output: dict[str, Any]) -> tuple[str | None, str | None]:
    """Return the author in an output's commit message. This is a fallback, because hooks can rewrite it."""
    trailers = dict(trailers_of(output.get("message", "")))
    return trailers.get("Agent"), trailers.get("Model")
