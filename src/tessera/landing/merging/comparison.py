"""Compare the files of a further round with the last round's and the target's, whatever its agent says.

A round that has changed nothing is not a repair. A resolution that discards one side of a conflict goes back
to its author, who must restore that side or explain why. Later rounds carry the finding for as long as that
side is missing, so that the reviewer sees it, and so do the results of both tasks.

Why: docs/decisions/evidence.md
"""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.changes import evidence
from tessera.changes.change import REASONS, Cause
from tessera.changes.evidence import Compared, Dropped
from tessera.changes.lookups import find_change
from tessera.changes.models import Round
from tessera.changes.stored import DROPPED_BY, Landed
from tessera.core.documents import lenient
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_pages
from tessera.core.text.safe_text import one_line, shortened
from tessera.landing.dependencies import round_start
from tessera.landing.lifecycle import agent_checkpoint, checkpoint, held_change
from tessera.landing.lifecycle.commit_message import summary_of, trailers_of
from tessera.landing.lifecycle.outcomes import NeedsChanges
from tessera.landing.lifecycle.work import fitted, work_in
from tessera.landing.merging.candidate import Candidate
from tessera.repository import transcript
from tessera.repository.git import replays, resolutions
from tessera.repository.git.command import Git
from tessera.repository.git.replays import Merge, Replay
from tessera.repository.git.repository import Repository
from tessera.repository.git.resolutions import Loss, Side
from tessera.worker import Failed

NAMES_BYTES_MAX: Final = 160  # of a list of files or of tasks
TITLE_CHARS_MAX: Final = 50
TASKS_MAX: Final = 10  # whose results mention one loss
FILES_SEARCHED_MAX: Final = 20  # for the commits that have lost their work
COMMITS_SEARCHED_MAX: Final = 200  # for each of them
QUOTE_CHARS_MAX: Final = 600  # of a request or a reply
_REQUESTS: Final = (Cause.REVIEWER, Cause.PERSON, Cause.REDO, Cause.EVIDENCE)  # a reply may settle these
_RESTORE_OR_EXPLAIN: Final = (
    "Restore what was dropped, so that the intent of both sides is kept. If it has to go, change nothing, and"
    " explain why in your final message. The reviewer and the senders of the tasks read that explanation."
)


class _Finding(Dropped, frozen=True, omit_defaults=True, kw_only=True):
    """A discarded side, with what a later round needs to look for it again."""

    merge: Merge
    side: Side
    paths: int  # the number of its files
    explained_in: int | None = None  # the position of the round whose reply explains it


class _Saved(Struct, frozen=True):
    """`Compared`, as this module reads it."""

    is_unchanged: bool = False
    dropped: tuple[_Finding, ...] = ()


def with_comparison(repository: Repository, candidate: Candidate) -> Candidate:
    """Return `candidate` with `compared`, which is computed and saved once in each further round."""
    if candidate.change.returned is None:
        return candidate
    saved = _saved_in(candidate.context.handover.checkpoint)
    if saved is None:
        saved = _compare(repository, candidate)
        if saved is None:  # this clone lacks the commit, which a later step reports
            return candidate
        checkpoint.save(candidate.context, evidence.FILES_KEY, saved)
    return dataclasses.replace(candidate, compared=Compared(saved.is_unchanged, saved.dropped))


def hold_for_explanation(candidate: Candidate) -> NeedsChanges | None:
    """Send back a change that has dropped one side of a conflict, unless its author has explained that."""
    unexplained = [each for each in _findings_of(candidate) if each.explained_in is None]
    if not unexplained:
        return None
    facts = " ".join(each.text for each in unexplained)
    was_asked = candidate.causes[-2:] == (Cause.RESOLUTION, Cause.RESOLUTION)
    if was_asked and not held_change.is_retry_of_phase(candidate.context):
        raise Failed(
            f"{facts} Its agent was asked twice, and has neither restored nor explained that. Tell it what"
            f' to keep: tessera retry {candidate.change_id} -m "MESSAGE"',
            retry=False,
        )
    commands = dict.fromkeys(_command_for(each) for each in unexplained)
    why = "\n\n".join([facts, f"To see the dropped side: {'; '.join(commands)}", _RESTORE_OR_EXPLAIN])
    return NeedsChanges(why, Cause.RESOLUTION)


def has_lost_own_work(candidate: Candidate) -> bool:
    """Return True if a resolution has discarded work of the change itself."""
    return any(each.side is Side.OWN for each in _findings_of(candidate))


def remarks(candidate: Candidate) -> tuple[str, ...]:
    """Return what a change's result must say about dropped work, and about requests that changed no file."""
    texts = []
    for each in _findings_of(candidate):
        explained = candidate.rounds[each.explained_in :][:1] if each.explained_in is not None else ()
        texts.append(each.text + "".join(f" Its agent explains: {_reply_in(one)}" for one in explained))
    texts += _unanswered_requests(candidate)
    return tuple(map(transcript.of(candidate.context).redact, texts))


def notify_earlier_tasks(candidate: Candidate, landed: Landed) -> None:
    """Add a note to each landed change that has lost work to this one, because its result is immutable."""
    store = candidate.context.store
    subject = DROPPED_BY + landed.landed
    for dropped in candidate.compared.dropped:
        text = f"Task {candidate.change_id} has since landed as {landed.landed[:12]}. {dropped.text}"
        for task_id in dropped.task_ids:
            with suppress(Forbidden, NotFound, ScopeDenied):
                found = find_change(store, task_id)
                newest_id = found.task.task_id if found else task_id
                pages = all_pages(store.notes, task_id=newest_id, limit=PAGE_MAX)
                if not any(note.text == text for page in pages for note in page.notes):  # after a crash
                    store.note(text, newest_id, subject=subject)


def _compare(repository: Repository, candidate: Candidate) -> _Saved | None:
    git = repository.clone.git
    base, commit = _span(candidate)
    if not (base and repository.obtain(commit)):
        return None
    start = round_start.merge_for(candidate.context, repository, candidate.task, base)
    earlier = _earlier_findings(candidate)
    merges = dict.fromkeys([*(each.merge for each in earlier), *filter(None, [start])])
    replayed = {merge: replays.replay(git, merge) for merge in merges if repository.obtain(merge.own)}
    findings = [
        _with_explanation(candidate, finding, earlier)
        for merge, result in replayed.items()
        for finding in _findings_in(git, candidate, merge, result, commit)
    ]
    is_unchanged = start in replayed and round_start.adds_nothing(
        candidate.change, replayed[start], git.tree(commit)
    )
    return _Saved(is_unchanged, tuple(findings))


def _span(candidate: Candidate) -> tuple[str | None, str]:
    """Return the target's commit from which the round has started, and the commit with its result."""
    if work := candidate.change.work:
        return work.base, work.commit
    saved = agent_checkpoint.read(candidate.rounds[-1].agent)  # the agent has abandoned the merge
    return (saved.worktree.base, saved.worktree.base) if saved else (None, "")


def _saved_in(landing: Any) -> _Saved | None:
    return lenient.convert(landing, _Saved, key=evidence.FILES_KEY)


def _findings_of(candidate: Candidate) -> list[_Finding]:
    return [each for each in candidate.compared.dropped if isinstance(each, _Finding)]


def _earlier_findings(candidate: Candidate) -> tuple[_Finding, ...]:
    """Return the findings of the last round that was compared."""
    compared = (_saved_in(each.landing) for each in reversed(candidate.rounds[:-1]))
    return next((saved.dropped for saved in compared if saved), ())


def _with_explanation(candidate: Candidate, finding: _Finding, earlier: Sequence[_Finding]) -> _Finding:
    """Note the round that explains a finding. An explanation covers only what its author was asked about."""
    asked = next((each for each in earlier if (each.merge, each.side) == (finding.merge, finding.side)), None)
    if asked is None or finding.paths > asked.paths:
        return finding
    if asked.explained_in is not None:
        return replace(finding, explained_in=asked.explained_in)
    has_replied = candidate.causes[-1:] == (Cause.RESOLUTION,) and bool(summary_of(candidate.answer))
    return replace(finding, explained_in=len(candidate.rounds) - 1) if has_replied else finding


def _findings_in(
    git: Git, candidate: Candidate, merge: Merge, merged: Replay, commit: str
) -> Iterator[_Finding]:
    """Yield a finding for each side of a merge of which `commit` has discarded a conflicting part."""
    losses = resolutions.losses(git, merged, commit)
    for side in Side:
        lost = [loss for loss in losses if loss.side is side]
        paths = list(dict.fromkeys(loss.path for loss in lost))
        if not paths:
            continue
        task_ids: list[str] = []
        if side is Side.OWN:
            text = f"this change's own work in {_listed(paths)}.{_whereabouts(candidate, merge)}"
        else:
            names, task_ids = _authors(git, merge, lost)
            text = f"the work of {_listed(names) or 'the target branch'} in {_listed(paths)}."
        text = transcript.of(candidate.context).redact(f"Resolving a conflict has dropped {text}")
        yield _Finding(text, tuple(task_ids[:TASKS_MAX]), merge=merge, side=side, paths=len(paths))


def _whereabouts(candidate: Candidate, merge: Merge) -> str:
    """Return a sentence on the branch that has the work of a change with nothing left to land, or ""."""
    if not candidate.is_unchanged:
        return ""
    works = filter(None, (work_in(each.output) for each in candidate.rounds))
    branch = next((f", on the branch {work.branch}" for work in works if work.commit == merge.own), "")
    return f" That work is in commit {merge.own[:12]}{branch}."


def _authors(git: Git, merge: Merge, losses: Sequence[Loss]) -> tuple[list[str], list[str]]:
    """Return the names of the target's commits whose lines are lost, and the ids of their tasks."""
    names: dict[str, None] = {}
    task_ids: dict[str, None] = {}
    for path in list(dict.fromkeys(loss.path for loss in losses))[:FILES_SEARCHED_MAX]:
        lines = {line for loss in losses if loss.path == path for line in loss.lines}
        options = ("--first-parent", "--follow", f"--max-count={COMMITS_SEARCHED_MAX}", "--patch")
        log = git.run(
            *("log", *options, *resolutions.PATCH_OPTIONS, "--format=%x00%h %B%x00"),
            *(merge.target, "--not", *merge.bases, "--", f":(literal){path}"),
        ).split(b"\0")[1:]
        for header, patch in zip(log[::2], log[1::2], strict=False):
            if lines and lines.isdisjoint(resolutions.changed_lines(patch)):
                continue
            commit, _, message = header.decode(errors="replace").partition(" ")
            subject = shortened(message.partition("\n")[0], TITLE_CHARS_MAX)
            task_id = dict(trailers_of(message)).get("Task")
            names[f'{f"task {task_id}" if task_id else f"commit {commit}"} ("{subject}")'] = None
            task_ids |= {task_id: None} if task_id else {}
    return list(names), list(task_ids)


def _listed(names: Sequence[str]) -> str:
    text = one_line(os.fsencode(", ".join(names)).decode(errors="replace"))
    start = fitted(text, NAMES_BYTES_MAX)
    return text if start == text else f"{start}… ({len(names):,} in all)"


def _command_for(finding: _Finding) -> str:
    merge = finding.merge
    commit = merge.own if finding.side is Side.OWN else merge.target
    return " ".join(["git diff", *(base[:12] for base in merge.bases[:1]), commit[:12]])


def _unanswered_requests(candidate: Candidate) -> list[str]:
    """Describe the requests that got only a reply, unless a later one from the same source was acted on."""
    texts: dict[str, list[str]] = {}
    for asked, answered in pairwise(candidate.rounds):
        is_current = answered is candidate.rounds[-1]
        compared = candidate.compared if is_current else _saved_in(answered.landing)
        if asked.cause not in _REQUESTS or compared is None:
            continue
        assert asked.cause is not None
        if not compared.is_unchanged:
            texts.pop(asked.cause, None)
            continue
        texts.setdefault(asked.cause, []).append(
            f"It went back because {REASONS[asked.cause]}, and its agent changed no file."
            f" The request: {_quoted(asked.why or '')} The reply: {_reply_in(answered)}"
        )
    return [text for of_cause in texts.values() for text in of_cause]


def _reply_in(answered: Round) -> str:
    output = answered.output if isinstance(answered.output, dict) else {}
    return _quoted(summary_of(str(output.get("answer") or "")))


def _quoted(text: str) -> str:
    return f'"{shortened(text, QUOTE_CHARS_MAX)}"'
