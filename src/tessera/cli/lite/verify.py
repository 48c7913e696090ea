"""The `tessera lite` commands for auditing which agent got each task.

Agents claim tasks by writing to an append-only log. These commands verify and export that log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options
from tessera.cli.common.byte_streams import progress
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items

if TYPE_CHECKING:
    from tessera.library import Tessera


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
    import msgspec

    if claims:
        _export_claims(store, store.topic_messages(role_id, workspace_id, limit=1).topic_id)
        return
    while (page := store.topic_messages(role_id, workspace_id, after=after, limit=PAGE_MAX)).messages:
        click.echo(b"\n".join(msgspec.json.encode(row) for row in page.messages))
        after = page.next


def _export_claims(store: Tessera, topic_id: str) -> None:
    """Print the stored task claims that belong to the log `topic_id`, as JSON Lines."""
    import msgspec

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
    from tessera.claims.models import WorkspaceSecret

    emit(WorkspaceSecret(workspace_id, store.workspace_secret(workspace_id)))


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
    from tessera.claims.models import MadeTopic

    emit(MadeTopic(store.make_topic()))
