"""The `tessera lite` commands that claim tasks, and audit which agent got each task.

In a "lite" queue, every claim is written to an append-only log, so that outsiders can check which agent asked
for a task first.

Each role (a group of agents in a workspace, or tenant) has one such log, called a topic. It is kept in the
store or on the Hedera public ledger.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click
import msgspec

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.byte_streams import progress
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.core.text.safe_text import visible
from tessera.core.timestamps import moment

if TYPE_CHECKING:
    from tessera.library import Tessera

_claim_options = options.combined(
    click.option(
        "--agent", "agent_id", required=True, metavar="AGENT", help="The agent that claims the task."
    ),
    click.option(
        "--idempotency-key",
        required=True,
        metavar="KEY",
        help="A unique key for this claim. Retrying with the same key returns the original response.",
    ),
    click.option(
        "--role",
        "role_ids",
        multiple=True,
        metavar="ROLE",
        help="Claim only in this role. Can be repeated. Default: all of the agent's roles.",
    ),
    click.option(
        "--lease-seconds",
        type=options.WHOLE_SECONDS,
        help="Lease duration in seconds (1 to 3600). Default: the role's setting.",
    ),
)


@click.command()
@options.queue
@_claim_options
@options.prints
@options.takes_store
def claim_next(store: Tessera, emit: Any, queue: str, **attempt: Any) -> None:
    """Claim the next task, and record the claim in an audit log.

    QUEUE must have been assigned to a tenant with `tessera lite queue assign`. The log is append-only, so an
    auditor can check that the task went to the first agent that asked for it. Prints the task, its lease and
    the log entry.

    Exits with status 1 if the claim is rejected, and with status 0 if there are no tasks.

    \b
    Example:
      tessera lite claim-next drafts --agent agt_ann --idempotency-key first
    """
    _print_claim(emit, store.claim_next(queue, **options.given(**attempt)))


@click.command()
@options.task
@_claim_options
@options.prints
@options.takes_store
def claim(store: Tessera, emit: Any, task_id: str, **attempt: Any) -> None:
    """Try to claim a specific lite task.

    If several agents ask for the same task, only the first one gets it. Exits with status 1 if the claim is
    rejected.

    \b
    Example:
      tessera lite claim task_0198c2 --agent agt_ann --idempotency-key first
    """
    _print_claim(emit, store.claim_task(task_id, **options.given(**attempt)))


def _print_claim(emit: Any, response: models.ClaimAnswer) -> None:
    emit(response)
    if response.status == "rejected":
        raise click.exceptions.Exit(1)


@click.command()
@click.option("--workspace", "workspace_id", metavar="WS", help="Only claims in this workspace.")
@click.option("--topic", "topic_id", metavar="TOPIC", help="Only claims on this topic.")
@click.option("--task", "task_id", metavar="TASK", help="Only claims for this task.")
@click.option(
    "--state", type=click.Choice(("reserved", "claimed", "missed", "void")), help="Only claims in this state."
)
@options.paged("claim", "ID")
@options.prints
@options.takes_store
def claims(store: Tessera, emit: Any, **filters: Any) -> None:
    """List agents' attempts to claim tasks, oldest first.

    \b
    Example:
      tessera lite claims --workspace ws_acme --state claimed
    """
    emit(store.claims(**filters))


@click.command()
@options.prints
@options.takes_store
def recover(store: Tessera, emit: Any) -> None:
    """Finish task claims that were interrupted, for example by a crash.

    A claim made with `tessera lite` is first written to an append-only log, whose order decides which agent
    gets the task. This command reads the log and completes each unfinished claim. A running service does this
    automatically.

    \b
    Example:
      tessera lite recover
    """
    emit(store.recover_claims())


@click.command()
@click.option(
    "--topic", "topic_id", metavar="TOPIC", help="Verify only this topic. Default: the topics of all roles."
)
@click.option(
    "--mirror",
    metavar="URL",
    help="The mirror node to read Hedera topics from. Default: the configured mirror.",
)
@options.prints
@options.takes_store
def verify(store: Tessera, emit: Any, topic_id: str | None, mirror: str | None) -> None:
    """Check that each task went to the agent that claimed it first.

    Agents claim tasks by appending messages to an ordered log, called a topic. This command replays each
    topic from the start, checks its hash chain, and works out which agent should have received each task. It
    then compares the result with the claims in the store.

    Local topics are read from the store. Other topics are read from the Hedera network selected by
    TESSERA_LITE_LOG. Prints the first problem in each topic. Exits with status 1 if there is a problem or a
    topic cannot be read.

    \b
    Example:
      tessera lite verify --topic 0.0.4711
    """
    with progress() as report:
        verified = store.verify_topics(topic_id, mirror=mirror, tell=report)
    emit(verified)
    if not verified.ok:
        raise click.exceptions.Exit(1)


@click.command()
@click.argument("role_id", metavar="ROLE")
@click.option(
    "--workspace", "workspace_id", metavar="WS", help="The role's workspace, if the role id is ambiguous."
)
@click.option(
    "--after", type=int, default=0, show_default=True, help="Only messages after this sequence number."
)
@click.option("--claims", is_flag=True, help="Export all stored claims on the topic instead of its messages.")
@options.takes_store
def export(store: Tessera, role_id: str, workspace_id: str | None, after: int, claims: bool) -> None:
    """Export a log of task claims as JSON Lines, for an audit.

    When an agent asks for a task, the request is appended to a log. There is one log for each role (a group
    of agents, such as role_writer). This command prints ROLE's log, in the message format of the Hedera
    public ledger.

    With --claims, the command instead prints the claims as Tessera's database recorded them. To check that
    the database agrees with the log, pass both exports to the script from `tessera lite verifier`.

    \b
    Example:
      tessera lite export role_writer > rows.jsonl
      tessera lite export role_writer --claims > claims.jsonl
    """
    if claims:
        _export_claims(store, store.topic_messages(role_id, workspace_id, limit=1).topic_id)
        return
    while (page := store.topic_messages(role_id, workspace_id, after=after, limit=PAGE_MAX)).messages:
        click.echo(b"\n".join(msgspec.json.encode(row) for row in page.messages))
        after = page.next


def _export_claims(store: Tessera, topic_id: str) -> None:
    """Print the stored task claims that belong to the log `topic_id`, as JSON Lines."""
    for claim in all_items(store.claims, topic_id=topic_id, limit=PAGE_MAX):
        click.echo(msgspec.json.encode(claim))


@click.command()
@click.argument("workspace_id", metavar="WS")
@options.prints
@options.takes_store
def secret(store: Tessera, emit: Any, workspace_id: str) -> None:
    """Print the secret that an auditor needs to match log entries to ids.

    The log of task claims may be public, so it contains keyed hashes in place of ids. Each workspace (tenant)
    has its own secret for these hashes. Share the secret only with auditors. It is printed in hex.

    \b
    Example:
      tessera lite secret ws_acme > ws_acme.secret
    """
    emit(models.WorkspaceSecret(workspace_id, store.workspace_secret(workspace_id)))


@click.command()
@click.argument("language", type=click.Choice(("python", "javascript")))
def verifier(language: str) -> None:
    """Print a standalone script that audits a log of task claims.

    The script reads the output of `tessera lite export`. It checks that the log is intact and works out which
    agent claimed each task first. It runs without Tessera.

    \b
    Example:
      tessera lite verifier python > verify_topic.py
    """
    from importlib.resources import files

    name = {"python": "verify_topic.py", "javascript": "verify_topic.mjs"}[language]
    click.echo((files("tessera.claims") / "verifiers" / name).read_bytes(), nl=False)


@click.command()
@options.prints
@options.takes_store
def topic(store: Tessera, emit: Any) -> None:
    """Create a log for task claims on the Hedera public ledger.

    Hedera calls such an ordered log a topic. Pass the new topic's id to `tessera lite role define --topic`.
    Writing to the topic requires its Hedera submit key.

    \b
    Example:
      tessera lite topic
    """
    emit(models.MadeTopic(store.make_topic()))


@view
def _render_claimed(response: models.Claimed) -> Renderable:
    """Render a claimed task, its lease, the proof of the claim, and the command that submits a result."""
    facts: dict[str, str | None] = {
        "title": response.title,
        "brief": response.brief,
        "input": text_layout.pretty(response.input),
        "lease": f"token {response.fencing_token}, until {response.lease_expires_at}",
        "claim": response.claim_id,
        "proof": f"{response.proof.status}: {_log_position(response.proof)}, {response.proof.running_hash}",
        "next": f"tessera submit {response.task_id} {response.fencing_token} OUTPUT --idempotency-key KEY",
    }
    return text_layout.Facts(f"{response.task_id}: claimed", facts, "leased")


@view
def _render_no_tasks(response: models.NoTasks) -> Renderable:
    """Report that no task is available, and when to retry."""
    hint = f"Try again in {response.retry_after_seconds} s."
    return Text(f"No tasks for {response.agent_id} in {response.queue_id}. {hint}")


@view
def _render_missed(response: models.Missed) -> Renderable:
    """Report that the requested task is unavailable, and say how long to wait before retrying."""
    return Text(f"{response.task_id} is not available. Try again in {response.retry_after_seconds} s.")


@view
def _render_rejected(response: models.Rejected) -> Renderable:
    """Report why a claim was rejected, and whether a retry could succeed."""
    advice = "A retry may succeed." if response.retryable else "Retrying will not help."
    return Text(f"Rejected: {response.reason}. {response.detail or advice}")


@view
def _render_claims(response: models.Claims) -> Renderable:
    """Render claims as a table."""
    rows = (
        (
            claim.claim_id,
            claim.state,
            claim.task_id,
            claim.fencing_token,
            claim.agent_id,
            claim.role_id,
            claim.queue_id,
            _log_position(claim.proof),
            claim.proof and claim.proof.status,
            moment(claim.reserved_at),
        )
        for claim in response.claims
    )
    columns = "claim, state, task, token, agent, role, queue, log position, proof, reserved"
    return text_layout.table(columns, rows, none="No claims found.")


@view
def _render_recovered(response: models.Recovered) -> Renderable:
    """Render the totals of `tessera lite recover`, which finishes interrupted attempts to claim tasks."""
    ended = f"{response.claimed} claimed, {response.missed} missed, {response.void} void"
    return Text(f"{ended}; {response.verified} proofs verified")


@view
def _render_topics_verified(response: models.TopicsVerified) -> Renderable:
    """Render a table that shows whether each topic (a log of claims) is valid.

    The first problem found in each topic is listed below the table.
    """
    rows = (
        (
            topic.topic_id,
            topic.workspace_id,
            topic.role_id,
            topic.rows,
            topic.contests,
            topic.claims,
            topic.unseen,
            "not read" if topic.unread else "valid" if topic.finding is None else "BROKEN",
        )
        for topic in response.topics
    )
    columns = "topic, workspace, role, rows, contests, claims, unseen, verdict"
    table = text_layout.table(columns, rows, none="No topics to verify, because no roles are defined.")
    if response.ok:
        return Group(table, Text("All claims match the log.", "green"))
    problems = [
        Text(visible(f"{topic.topic_id}: {topic.finding}")) for topic in response.topics if topic.finding
    ]
    if problems:
        problems = [Text("The log and the claims do NOT agree:", "bold red"), *problems]
    unread = [
        Text(visible(f"{topic.topic_id}: not read: {topic.unread}"))
        for topic in response.topics
        if topic.unread
    ]
    return Group(table, *problems, *unread)


@view
def _render_secret(response: models.WorkspaceSecret) -> Renderable:
    """Render only a workspace's secret, so that the output can be redirected to a file."""
    return Text(response.secret)


@view
def _render_made_topic(response: models.MadeTopic) -> Renderable:
    """Render the id of a new log on the Hedera public ledger, and the command to start using it."""
    topic_id = response.topic_id
    return Text(f"Created topic {topic_id}. To use it: tessera lite role define … --topic {topic_id}")


def _log_position(proof: models.Proof | None) -> str | None:
    if proof is None:
        return None
    # On a network, a transaction gets its id before it is sent, so the id cannot contain its consensus time.
    is_local = proof.status == "verified" and proof.transaction_id.endswith(f"@{proof.consensus_timestamp}")
    return f"{'local log' if is_local else 'Hedera'} {proof.topic_id} #{proof.sequence_number}"
