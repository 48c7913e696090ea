"""Terminal output for the maintenance commands."""

from __future__ import annotations

from typing import Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.text.safe_text import visible

LEVELS: Final = {"fine": "green", "note": "yellow", "act": "bold red"}
TASK_SUBJECTS: Final = ("failures", "questions", "queues")  # `doctor` notes about tasks, not about the store
REPAIR_HINT: Final = (
    "Nothing was repaired. Stop all writers, save a copy of the store, then restore an earlier backup."
)


@view
def _render_verified(response: models.Verified) -> Renderable:
    """Show the result of `tessera verify`: a table of checks, followed by the problems found."""
    rows = ((check.name, check.looked_at, check.wrong) for check in response.checks)
    table = text_layout.table("check, checked, problems", rows, none="Nothing was checked.")
    if response.ok:
        return Group(table, Text("The store passed all checks.", "green"))
    lines = (
        Text(visible(f"{finding.check}: {finding.thing} {finding.says}")) for finding in response.findings
    )
    return Group(table, Text("The store FAILED verification:", "bold red"), *lines, Text(REPAIR_HINT))


@view
def _render_backed_up(response: models.BackedUp) -> Renderable:
    """Show the backup's path, size and last event."""
    extent = (
        "no events"
        if response.last_event_at is None
        else f"up to event {response.last_seq} at {response.last_event_at}"
    )
    return Text(
        visible(f"{response.file}: {response.bytes:,} bytes, {_verdict(response.verified)}, {extent}.")
    )


def _verdict(result: models.Verified) -> str:
    return "verified" if result.ok else "FAILED verification (run `tessera verify` for details)"


@view
def _render_restored(response: models.Restored) -> Renderable:
    """Show what a restore changed and what the user should check next."""
    instant = response.epoch.last_event_at or "the store's creation"
    lines = [
        f"Restored {response.store} from {response.file}, as of {instant}.",
        "Later changes are not included.",
        *_epoch_lines(response.epoch),
        "Record versions continue from the backup. Clients that read later versions must read them again.",
    ]
    # otherwise the revocations were copied from the replaced store
    if response.moved_aside or not response.replaced:
        lines.append(
            "API keys that were revoked after the backup are valid again. Check `tessera keys list`."
        )
    if response.moved_aside:
        lines.append(f"The damaged store was moved to {response.moved_aside}.")
    return Text(visible("\n".join(lines)))


@view
def _render_epoch(response: models.Epoch) -> Renderable:
    """Show the result of `tessera new-epoch`, which invalidates all leases and fencing tokens."""
    return Text(visible("\n".join(_epoch_lines(response))))


def _epoch_lines(epoch: models.Epoch) -> list[str]:
    return [
        f"Leases released: {epoch.leases_ended}. Their tasks are queued again, and no failure was counted.",
        f"Event numbers and the fencing tokens of unfinished tasks ({epoch.tokens_raised}) continue from",
        f"{epoch.epoch}. Earlier tokens are rejected, and no number is reused.",
        f"Unused approvals expired: {epoch.approvals_ended}. API keys revoked again: {epoch.keys_revoked}.",
    ]


@view
def _render_moved(response: models.Moved) -> Renderable:
    """Show the result of a migration and the next step."""
    lines = [
        f"Copied and compared {response.rows:,} rows from {response.source} to {response.target}: "
        f"{_verdict(response.verified)}.",
        "Point TESSERA_STORE or --store at the new store. The old store is unchanged, but stop using it:",
        "the two would diverge and issue conflicting fencing tokens and event numbers.",
    ]
    return Text(visible("\n".join(lines)))


@view
def _render_imported(response: models.Imported) -> Renderable:
    """Show the import's totals and the reason for each skipped entry."""
    lines = [f"{response.imported} imported, {response.known} already present."]
    lines += [f"skipped: {name}: {reason}" for name, reason in response.passed_over.items()]
    return Text(visible("\n".join(lines)))


@view
def _render_diagnosis(response: models.Diagnosis) -> Renderable:
    """Show one line per check, with the suggested fix under each problem."""
    lines = []
    for advice in response.advice:
        lines.append(
            Text.assemble(
                (f"{advice.level:<5}", LEVELS[advice.level]),
                (visible(f"{advice.subject}: {advice.says}"), ""),
            )
        )
        if advice.do:
            lines.append(Text(visible(f"      -> {advice.do}")))
    if not response.ok:
        summary = "Action is needed: see the lines marked `act`."
    elif any(advice.subject in TASK_SUBJECTS for advice in response.advice):
        summary = "The store is healthy, but some tasks need attention: see the notes."
    else:
        summary = "No action is needed."
    return Group(*lines, Text(summary, "green" if response.ok else "bold red"))
