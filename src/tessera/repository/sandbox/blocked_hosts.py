"""When a command fails after the sandbox has blocked a connection, ask the user whether to allow the host.

The task is parked (it waits) until the answer, which applies to the whole repository.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from tessera.changes.problems import Kind
from tessera.core.errors import TesseraError
from tessera.core.text.safe_text import last_lines
from tessera.queue.models import Question
from tessera.repository import blockers, transcript
from tessera.repository.blockers import Blocked
from tessera.repository.config import FILE
from tessera.repository.permissions import hosts
from tessera.repository.permissions.rules import ALLOW, ANSWER_SCHEMA, REFUSE
from tessera.repository.sandbox import allowed_hosts
from tessera.worker import Context, Park, Release

HOSTS_SHOWN_MAX: Final = 8
OUTPUT_CHARS_MAX: Final = 600
_ACTION: Final = "connect to"
# How clients report a proxy's refusal, and a closed port.
_HOST_ERROR: Final = re.compile(
    r"(?i)\bE?403\b|forbidden|tunnel|proxy|blocked|sandbox|network|download|fetch failed|failed to fetch"
)
_PORT_ERROR: Final = re.compile(r"(?i)refused|connect|sandbox|not (running|reachable|available)|unreachable")
# Programs contact these whether or not they fail.
_TELEMETRY: Final = re.compile(
    r"telemetry|analytics|metrics|statsig|(sentry\.io|datadoghq\.com|segment\.io|scarf\.sh|posthog\.com):"
)
# How a test says that it skips itself without a connection.
_NEEDS_CONNECTION: Final = re.compile(r"(?i)network|internet|o(ff|n)line|reachable|connecti|not running")


class HostsNeeded(Blocked):
    """A command seems to have failed because the sandbox blocked the allow list entries in `hosts`."""

    def __init__(self, entries: tuple[str, ...], failure: str) -> None:
        super().__init__(Kind.SETUP, f"{failure}{BlockedHosts(entries).note}")
        self.hosts = entries
        self.failure = failure


@dataclass(frozen=True)
class BlockedHosts:
    """The destinations that a sandbox blocked while a command ran, as allow list entries."""

    entries: tuple[str, ...] = ()
    askable: tuple[str, ...] = ()  # those that an answer can allow, and that the user has not refused

    @property
    def note(self) -> str:
        """A line to append to the command's failure, or nothing."""
        names = ", ".join(f'"{each}"' for each in self.entries[:HOSTS_SHOWN_MAX])
        return names and (
            f"\nThe sandbox blocked connections to {names}. The user can allow them with `hosts` under"
            f" [sandbox] in {FILE}."
        )

    def without(self, names: Collection[str]) -> BlockedHosts:
        """Return a copy that never asks about the hosts in `names`."""
        return replace(
            self, askable=tuple(each for each in self.askable if each.rpartition(":")[0] not in names)
        )

    def suspects(self, evidence: str, *, has_failed: bool) -> BlockedHosts:
        """Return the destinations that may explain a failure, or else why tests have skipped themselves.

        `evidence` is the output and the source of those tests. Many tools call home, and many suites skip
        tests, so these two together mean nothing.
        """
        may_be_any = has_failed or _NEEDS_CONNECTION.search(evidence)
        entries = (each for each in self.entries if not _TELEMETRY.search(each))
        return BlockedHosts(tuple(each for each in entries if may_be_any or _is_named(each, evidence)))

    def ask_if_named(self, what: str, output: str) -> None:
        """Raise `HostsNeeded` if `output` names a blocked destination. `what` begins the description."""
        self._raise([each for each in self.askable if _is_named(each, output)], what, output)

    def ask_if_needed(self, what: str, output: str, *, is_stuck: bool = False) -> None:
        """Raise `HostsNeeded` unless a failed command's `output` points to another cause.

        Set `is_stuck` if the task would have to wait for the user anyway.
        """
        self.ask_if_named(what, output)
        if any(_is_named(each, output) for each in self.entries):  # the user has refused the cause
            return
        is_unexplained = is_stuck or not output.strip()
        suspects = [each for each in self.askable if is_unexplained or _error_of(each).search(output)]
        self._raise([each for each in suspects if not _TELEMETRY.search(each)], what, output)

    def _raise(self, entries: list[str], what: str, output: str) -> None:
        if entries:
            ending = f":\n{last_lines(output.strip(), OUTPUT_CHARS_MAX)}" if output.strip() else "."
            raise HostsNeeded(tuple(entries[:HOSTS_SHOWN_MAX]), what + ending)


NONE_BLOCKED: Final = BlockedHosts()


def ask(context: Context, needed: HostsNeeded, state: Path, say: Callable[[str], object]) -> Park | Release:
    """Park the current task until the user allows or refuses the hosts. `state` is the state directory."""
    blockers.resolve(context)
    known = allowed_hosts.read(state)
    entries = [each for each in needed.hosts if each not in (*known.allowed, *known.refused)]
    if not entries:  # the user has answered for another task meanwhile
        return Release(1)
    lines = [f"May this repository's agents and commands connect to {', '.join(entries)}?"]
    if any(map(_is_local, entries)):
        lines.append("They would use your own server on this machine, in place of one that they start.")
    lines.append(f"The sandbox blocked that, and {transcript.current().redact(needed.failure)}")
    question = "\n".join(lines).encode(errors="replace").decode()
    say(f"{blockers.NEEDS_ANSWER}: {context.handover.title or context.lease.task_id}: {question}")
    subject = {"action": _ACTION, "what": " ".join(entries)}
    return Park(question, None, ANSWER_SCHEMA, "permission", subject)


def apply_answers(context: Context, state: Path) -> None:
    """Store the user's answers to a task's questions about hosts, and resume the tasks that ask the same."""
    for question in context.handover.questions:
        entries = _hosts_of(question)
        if not entries or question.answer not in (ALLOW, REFUSE):
            continue
        known = allowed_hosts.read(state)
        if entries <= {*known.allowed, *(known.refused if question.answer == REFUSE else ())}:
            continue
        allowed_hosts.decide(state, entries, is_allowed=question.answer == ALLOW)
        with suppress(TesseraError):  # this API key may not answer, so the user has to
            for other in list(blockers.all_open_questions(context.store, None)):
                if _hosts_of(other) and _hosts_of(other) <= entries:
                    context.store.answer(other.question_id, question.answer, worker=question.answered_by)


def _hosts_of(question: Question) -> set[str]:
    is_ours = question.purpose == "permission" and question.subject.get("action") == _ACTION
    return set(question.subject.get("what", "").split()) if is_ours else set()


def _is_local(entry: str) -> bool:
    target = hosts.endpoint(entry)
    return bool(target and target.loopback_addresses)


def _is_named(entry: str, output: str) -> bool:
    host, _, port = entry.rpartition(":")
    name = port if _is_local(entry) else re.escape(host)
    return bool(re.search(rf"(?<![\w.-]){name}(?![\w-]|\.\w)", output, re.IGNORECASE))


def _error_of(entry: str) -> re.Pattern[str]:
    return _PORT_ERROR if _is_local(entry) else _HOST_ERROR
