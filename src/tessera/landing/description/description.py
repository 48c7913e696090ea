"""The `Description` of a task, and its text.

To add a section, add a field, fill it in `reading.describe`, and give it a line in `sections`. Text that an
agent wrote is indented, so that it cannot pass for a heading or for a person's words.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import Struct

from tessera.api.prompt_sections import as_text, indented, section
from tessera.changes.assignments import Proof
from tessera.changes.change import REASONS
from tessera.changes.evidence import Compared
from tessera.changes.reviews.display import one_line
from tessera.landing.dependencies.needed_tasks import Needed
from tessera.landing.lifecycle import attached_files
from tessera.landing.lifecycle.attached_files import AttachedFile
from tessera.landing.lifecycle.prompt_text import quoted
from tessera.mcp.answer_authors import described
from tessera.queue.models import Note, Question
from tessera.repository.agent_rules.project_rules import NO_RULES, ProjectRules

OUTPUT_CHARS_MAX: Final = 20_000  # of another task's output
PATHS_SHOWN_MAX: Final = 20
NO_FILE_CHANGED: Final = "No file has changed since the work was sent back."


class Finding(Struct, frozen=True):
    """Why the work was sent back, and what the author did in the round that followed."""

    cause: str
    text: str  # empty if it is one of the description's `corrections`, or is no longer stored
    reply: str = ""  # empty if the round was interrupted
    compared: Compared = Compared()


class Description(Struct, frozen=True):
    """Everything that defines a task."""

    team_prompt: str = ""  # the `prompt` of the author's `[[agents]]` section
    title: str = ""
    request: str = ""
    earlier_requests: tuple[str, ...] = ()  # of the workflow's calls that it continues
    corrections: tuple[str, ...] = ()  # the requests that began further rounds
    instructions: tuple[str, ...] = ()  # of its queue
    messages: tuple[Note, ...] = ()
    answers: tuple[Question, ...] = ()
    proof: Proof | None = None
    attachments: tuple[AttachedFile, ...] = ()
    starting_point: str = ""  # how the author's worktree differs from the sender's checkout
    notes: tuple[str, ...] = ()
    subtasks: tuple[Needed, ...] = ()
    dependencies: tuple[Needed, ...] = ()
    summaries: tuple[str, ...] = ()  # of the earlier rounds that answered no finding
    findings: tuple[Finding, ...] = ()  # oldest first, without the one that the author has yet to answer
    rules: ProjectRules = NO_RULES


def sections(description: Description) -> list[str]:
    """Return the text of a description as Markdown sections, without the empty ones."""
    earlier = "\n\n".join(description.earlier_requests)
    parts = [
        description.team_prompt,
        description.title and f"# Your task: {description.title}",
        earlier and quoted("This follows earlier requests, whose work your worktree has:", earlier),
        earlier and "The new request:",
        description.request,
        *description.corrections,
        *(instructions_text(text) for text in description.instructions),
        *map(message_text, description.messages),
        section("Answered questions", map(_answer, description.answers)),
        proof_text(description.proof),
        attached_files.paragraph(description.attachments),
        description.starting_point and f"# Where you start\n\n{description.starting_point}",
        section("Notes from others", map(indented, description.notes)),
        section("Results of this task's subtasks", map(_result, description.subtasks)),
        section("Results of the tasks that this one depends on", map(_result, description.dependencies)),
        section("Summaries of earlier rounds", map(indented, description.summaries)),
        section("Earlier findings, with the author's replies", map(finding_text, description.findings)),
        *_rules(description.rules),
    ]
    return [part for part in parts if part]


def instructions_text(text: str) -> str:
    """Format a queue's instructions."""
    return f"# Instructions\n\n{text}"


def message_text(message: Note) -> str:
    """Format a message to the task's agent."""
    return f"# Message from {message.worker}\n\n{message.text}"


def proof_text(proof: Proof | None) -> str:
    """Say what a task's proof command must do. Return "" if it has none."""
    if proof is None:
        return ""
    condition = "fail without the change, and pass with it" if proof.must_fail_without else "pass"
    introduction = f"Before the work lands, Tessera runs this in the repository's root. It must {condition}:"
    return f"# Proof\n\n{quoted(introduction, proof.command)}"


def finding_text(finding: Finding) -> str:
    """Format a finding with the author's reply, and with what git shows about that round."""
    lines = [reason_for(finding) + (f"\n    {indented(finding.text)}" if finding.text else "")]
    if finding.reply:
        lines.append(f"The author replied: {indented(finding.reply)}")
    lines += (f"Git shows: {indented(fact)}" for fact in facts_of(finding.compared))
    return "\n  ".join(lines)


def reason_for(finding: Finding) -> str:
    """Return a sentence on the source of a finding."""
    reason = f", because {REASONS[finding.cause]}" if finding.cause in REASONS else ""
    return f"The work had a further round{reason}."


def facts_of(compared: Compared) -> list[str]:
    """Return a sentence for each thing that git shows about a round."""
    unchanged = [NO_FILE_CHANGED] if compared.is_unchanged else []
    return [*unchanged, *(dropped.text for dropped in compared.dropped)]


def _answer(question: Question) -> str:
    author = f"\n  From: {described(question.answered_by)}" if question.answered_by else ""
    return f"{indented(question.question)}\n  Answer: {indented(as_text(question.answer))}{author}"


def _result(task: Needed) -> str:
    """Format a task's output. An agent's, which has a `branch` field, is reduced to its summary."""
    output = task.output
    if isinstance(output, dict) and "branch" in output:
        output = (task.work and output.get("message")) or output.get("answer") or output
    return f"{task.task_id} ({task.state}): {indented(as_text(output)[:OUTPUT_CHARS_MAX])}"


def _rules(rules: ProjectRules) -> Iterator[str]:
    for rule in rules.quoted:
        yield quoted(f"# The project's rules in {one_line(rule.path)}", rule.text.strip("\n"))
    lines = []
    if rules.omitted:
        lines.append(f"These also apply, but were left out for their size: {_paths(rules.omitted)}")
    if rules.elsewhere:
        lines.append(f"These apply only to certain other files: {_paths(rules.elsewhere)}")
    if lines:
        lines.append(f"Read them with `git show {rules.commit[:12]}:PATH`.")
        yield "# Further rules of the project\n\n" + "\n".join(lines)


def _paths(paths: Iterable[str]) -> str:
    names = list(map(one_line, paths))
    rest = len(names) - PATHS_SHOWN_MAX
    return ", ".join(names[:PATHS_SHOWN_MAX]) + (f" and {rest:,} more" if rest > 0 else "")
