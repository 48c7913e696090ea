"""Present a *job*, such as the tasks that a lead agent has delegated, as a tree.

The tree has one node for each `Card`, which summarizes a change or another task as on the team board. A
*part* is a task that was delegated for another task.

Why: docs/decisions/web-ui.md#a-job-is-a-workflow
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.changes.cards import Card, CardMaker, Landing, is_only_answer
from tessera.changes.change import Phase
from tessera.changes.loading import Loaded, Loader, Positions
from tessera.changes.state import Need, Stage
from tessera.core.redaction import redact
from tessera.core.task_addresses import (
    RECIPIENT,
    SENDER,
    STARTED_WORKER,
    WORKTREE_PREFIX,
    agent_name,
)
from tessera.core.text.label_text import value_of
from tessera.core.timestamps import rfc3339
from tessera.monitoring.workflows.members import Member, Workflow
from tessera.monitoring.workflows.models import TeamJob, TeamTask
from tessera.queue.state import tasks
from tessera.storage.port import Transaction

UNFINISHED: Final = ("needs-you", "working", "in-review", "checking", "blocked", "queued")
# In the order in which tasks are chosen for a short list.
STAGES: Final = (
    "needs-you", "failed", *UNFINISHED[1:], "returned", "landed", "unchanged", "done",
    "rejected", "cancelled",
)  # fmt: skip
_JOINED_NAME: Final = re.compile(r"[^.@]+\.[^@]+-([a-z]+-\d+)")  # such as laptop.api-claude-1
_NEEDS: Final = (*Need, "")


class Job:
    """The stored facts about a job, from which its tree and its conversation are built."""

    def __init__(self, tx: Transaction, caller: Caller, flow: Workflow) -> None:
        self._flow = flow
        self.loader = Loader(tx, caller, {member.queue for member in flow.members})
        self.loader.add(tasks.numbered(tx, {member.serial for member in flow.members}).values())
        positions = Positions(self.loader)
        change_of = {
            serial: each for each in positions.changes for part in each.parts for serial in part.serials
        }
        # The oldest member of each change stands for it. Reversed, so that it overwrites the later ones.
        members = [member for member in reversed(flow.members) if member.serial in change_of]
        first_members = {change_of[member.serial]: member for member in members}
        self.changes = {member: each for each, member in first_members.items()}
        self.maker = CardMaker(self.loader, positions, [*self.changes.values()])
        cards = self.maker.cards([(each, positions.of(each)) for each in self.changes.values()])
        self.cards = dict(zip(self.changes, cards, strict=True))
        senders = [value_of(row.labels, SENDER) for _, row in sorted(self.loader.rows.items())]
        self.lead = next(filter(None, senders), "")
        names = {*filter(None, senders), *(card.worker for card in cards)}
        self._namesakes = Counter(match[1] for name in names if (match := _JOINED_NAME.fullmatch(name)))
        self._queues = {
            task_id: each.queue for each in self.loader.by_serial.values() for task_id in each.task_ids
        }

    def short_name(self, name: str | None, task_id: str = "") -> str:
        """Return an agent's name without its machine and directory, unless that would be ambiguous."""
        name = agent_name(name, task_id, self._queues.get(task_id))
        if started := STARTED_WORKER.fullmatch(name):  # a worker of `tessera up` has taken a part or a retry
            return f"{started[1]} (started)"
        joined = _JOINED_NAME.fullmatch(name)
        if joined and self._namesakes[joined[1]] <= 1:
            return joined[1]
        return re.sub(r"@[^@]*:.*", "", name)

    def view(self, limit: int, *, focus: bool = False, stage: str | None = None) -> TeamJob:
        """Return the job with its `limit` most urgent tasks, and the tasks above those.

        With `focus`, the requested task and its parts are chosen first. With `stage`, only tasks in it are.
        """
        start = self._flow.start
        roots = [member for member in self._flow.members if member.parent is None]
        nodes = {member: self._node(member) for member in _outline(roots) if member in self.changes}
        ranked = sorted(
            (member for member in nodes if stage in (None, nodes[member].stage)),
            key=lambda each: (focus and start not in (each, each.parent), *urgency(nodes[each])),
        )
        listed = {each for member in ranked[:limit] for each in (member, *member.ancestors)}
        counts = Counter(node.stage for node in nodes.values())
        needs = Counter(node.need for node in nodes.values())
        first = next(iter(nodes.values()), None)
        return TeamJob(
            task_id=first.task_id if first else start.task_id,
            title=first.title if first else start.kind,
            lead=self.short_name(self.lead),
            created_at=rfc3339(min(member.first_created_at for member in self._flow.members)),
            updated_at=rfc3339(max(member.updated_at for member in self._flow.members)),
            counts={name: counts[name] for name in STAGES if name in counts},
            is_finished=counts.keys().isdisjoint(UNFINISHED),
            cost_usd=self._cost_usd(nodes.values()),
            unmeasured=sum(node.is_unmeasured for node in nodes.values()),
            is_truncated=self._flow.is_truncated or self._flow.has_hidden,
            tasks=[node for member, node in nodes.items() if member in listed],
            needs={need.value: needs[need] for need in Need if need in needs},
        )

    def _cost_usd(self, nodes: Iterable[TeamTask]) -> float | None:
        """Return the recorded cost, with that of the children that a restart from scratch has discarded."""
        discarded = round(self._flow.cost_usd - sum(each.cost_usd for each in self._flow.members), 9)
        is_recorded = discarded or any(node.cost_usd is not None for node in nodes)
        return self.maker.cost_usd + discarded if is_recorded else None

    def id_of(self, member: Member) -> str:
        """Return the id under which a task is listed. A change keeps its id through its retries."""
        loaded = self.changes.get(member)
        return loaded.change.change_id if loaded and loaded.is_coding else member.task_id

    def current_landing(self, loaded: Loaded) -> Landing | None:
        """Return the checks and the review of a change's newest round, if that has reached them."""
        return self.maker.landings(loaded)[-1] if loaded.change.phase is Phase.LANDING else None

    def _node(self, member: Member) -> TeamTask:
        loaded = self.changes[member]
        change = loaded.change
        card = self.cards[member]
        question = card.position.state.question
        landed = change.landed
        recipient = change.author or value_of(loaded.row.labels, RECIPIENT) or ""
        asker = question.asked_by if question and change.phase is Phase.WORKING else ""
        node = TeamTask(
            task_id=self.id_of(member),
            parent_id=self.id_of(member.parent) if member.parent else None,
            depth=len(member.ancestors),
            title=card.title,
            stage="done" if is_only_answer(loaded) else card.position.stage.value,
            note=redact(self._note(member, card)),
            agent=self.short_name(card.worker) or self.short_name(asker, card.last_id),
            recipient=self.short_name(recipient.removeprefix(WORKTREE_PREFIX).partition("@")[0]),
            question=question,
            review=self._review(loaded),
            commits=[landed.landed] if landed else [],
            branch=landed.into if landed and not landed.pushed_to else "",
            has_diff=bool(landed or change.unlanded_work),
            cost_usd=card.cost_usd if self.maker.has_prices(loaded) else None,
            is_unmeasured=card.is_unmeasured,
            need=str(card.position.state.need or ""),
        )
        return self._with_attempt(node, loaded)

    def _with_attempt(self, node: TeamTask, loaded: Loaded) -> TeamTask:
        """Add what the user compares, if a task is a competing attempt. Only its newest round counts."""
        if not loaded.change.contest:
            return node
        node = replace(node, attempt_of=loaded.change.contest)
        landing = self.current_landing(loaded)
        if landing is None or (review := landing.review) is None:
            return node
        return replace(node, summary=redact(review.summary), check=review.check, size=review.diff.size)

    def _note(self, member: Member, card: Card) -> str:
        if card.waits_for:
            return f"Waits for: {', '.join(other.title for other in card.waits_for)}"
        parts = [self.cards[other] for other in member.children if other.origin and other in self.cards]
        pending = sum(part.can_cancel for part in parts)
        if pending and card.position.stage is Stage.WORKING and not card.position.note:
            return f"Waits for {pending:,} of {len(parts):,} delegated parts"
        return card.position.note

    def _review(self, loaded: Loaded) -> str:
        for landing in reversed(self.maker.landings(loaded)):
            review = landing.review
            if review and review.approvers:
                names = (name.removesuffix(", reviewer agent") for name in review.approvers)
                return f"{' and '.join(names)} approved"
            if review and review.verdict:
                return f"{review.reviewer} {review.verdict.verb}"
        return ""


def urgency(task: TeamTask) -> tuple[int, int]:
    """Return a sort key that puts the tasks which need the user first."""
    return _NEEDS.index(task.need), STAGES.index(task.stage) if task.stage in STAGES else len(STAGES)


def _outline(members: Sequence[Member]) -> Iterator[Member]:
    for member in sorted(members, key=lambda each: each.first_created_at):
        yield member
        yield from _outline(member.children)
