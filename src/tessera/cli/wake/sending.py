"""Wakes on their way: send, acknowledge, try again, replay."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common.options import SECONDS
from tessera.cli.wake import common

if TYPE_CHECKING:
    from tessera.wake.client import Client

REACHED: Final = {
    "written": ("awaiting_ack", "injected", "acknowledged", "failed"),
    "acked": ("acknowledged", "failed"),
}
LOOK_SECONDS: Final = 0.2


@click.command()
@click.argument("repo")
@click.option("-m", "--message", "text", metavar="TEXT", help="What to say.")
@click.option("-f", "--file", type=click.File("rb"), help="A file that holds what to say; - is stdin.")
@click.option("--endpoint", "endpoint_id", metavar="ID", help="Which of several live endpoints.")
@click.option("--key", metavar="KEY", help="The idempotency key: the same key and text is the same wake.")
@click.option("--sender", default="cli", metavar="REPO", help="Who says it: a repository, cli or operator.")
@click.option(
    "--wait", "wanted", type=click.Choice(list(REACHED)), help="Until it is written, or acknowledged."
)
@click.option(
    "--within",
    type=SECONDS,
    default=60.0,
    show_default=True,
    metavar="SECONDS",
    help="How long --wait waits.",
)
@common.prints
@common.takes_socket
def send(
    client: Client,
    say: Any,
    repo: str,
    text: str | None,
    file: Any,
    endpoint_id: str | None,
    key: str | None,
    sender: str,
    wanted: str | None,
    within: float,
) -> None:
    """Send a wake to whoever works on a repository. Exits 1 when the wake has failed or waits for an endpoint
    that has ended, with --wait also when the time was up, and says why it has not arrived.

    \b
    Example:
      tessera wake send api -m "The review of pr-7 is in." --key pr-7 --wait acked
    """
    from tessera.core.clock_and_chance import real_runtime
    from tessera.core.text_decoding import NotText, TooLong, read
    from tessera.wake.errors import BodyTooLarge, NoService, UnknownRepo
    from tessera.wake.limits import BODY_BYTES_MAX

    if (text is None) == (file is None):
        raise click.UsageError("say what to send: -m TEXT or -f FILE")
    try:
        body = read(file, 4 * BODY_BYTES_MAX) if text is None else text
    except TooLong as error:
        raise BodyTooLarge(limit=BODY_BYTES_MAX) from error
    except NotText as error:
        raise click.UsageError(f"the file is {error}") from error
    try:
        answer = client.call(
            "send",
            client_id="cli",
            idempotency_key=key or real_runtime().new_id("cli_"),
            sender_repo=sender,
            target_repo=repo,
            body=body,
            endpoint_id=endpoint_id,
            provenance="cli",
        )
    except (NoService, UnknownRepo) as refusal:
        if refusal.extra.get("repo", repo) == repo and (advice := _advice_for_agent(repo)):
            raise type(refusal)(advice, **refusal.extra) from refusal
        raise
    if wanted is None:
        say(answer, f"{answer['message_id']} {answer['state']}")
        _require_a_way(answer["message_id"], answer)
        return
    message = _wait(client, answer["message_id"], wanted, within)
    say(message, lambda: _outcome(client, message))
    if message["state"] == "failed" or message["state"] not in REACHED[wanted]:
        raise click.exceptions.Exit(1)


def _advice_for_agent(name: str) -> str | None:
    """How to reach the agent of this name, if there is one here and no repository is called so."""
    from tessera.core.clock_and_chance import real_runtime
    from tessera.swarm.agent_names import how_to_reach
    from tessera.wake.gita_registry import Registry, registry_path

    if Registry(registry_path(), real_runtime()).paths(name):
        return None
    return how_to_reach(name, Path.cwd())


def _require_a_way(message_id: str, answer: dict[str, Any]) -> None:
    """Exit 1, with the reason, when the service will not deliver this wake by itself."""
    from tessera.core.safe_text import visible
    from tessera.wake import delay_reasons

    if answer["state"] == "failed":
        why = delay_reasons.explained(answer.get("last_failure_reason") or "failed")
        click.echo(f"{visible(why)} To start it anew: tessera wake retry {message_id}", err=True)
    elif answer.get("deferred_reason") in delay_reasons.ENDPOINT_ENDED:
        click.echo(delay_reasons.explained(answer["deferred_reason"]), err=True)
    else:
        return
    raise click.exceptions.Exit(1)


def _outcome(client: Client, message: dict[str, Any]) -> str:
    """How a wake stands, with the reason if it has not arrived, which may be that of the one before it."""
    from tessera.core.safe_text import visible
    from tessera.wake import delay_reasons

    reason, behind = delay_reasons.why(message), ""
    if reason is None and message["state"] == "pending":
        first = client.call("history", endpoint_id=message["endpoint_id"], state=["pending"], limit=1)[
            "messages"
        ]
        for one in first:
            if one["message_id"] != message["message_id"]:
                reason, behind = delay_reasons.why(one), f": behind {one['message_id']}"
    because = behind + (f": {visible(delay_reasons.explained(reason))}" if reason is not None else "")
    return f"{message['message_id']} {message['state']}{because}"


def _wait(client: Client, message_id: str, wanted: str, within: float) -> dict[str, Any]:
    from tessera.cli.common.wait_until import ask_until
    from tessera.wake.delay_reasons import ENDPOINT_ENDED

    def ask() -> dict[str, Any]:
        found: dict[str, Any] = client.call("message", message_id=message_id, include_body=False)["message"]
        return found

    def next_look(message: dict[str, Any]) -> float | None:
        is_over = message["state"] in REACHED[wanted] or message["deferred_reason"] in ENDPOINT_ENDED
        return None if is_over else LOOK_SECONDS

    return ask_until(ask, next_look, within)


@click.command()
@click.argument("message_ids", metavar="ID...", nargs=-1, required=True)
@click.option("--note", metavar="TEXT", help="A word for the sender, up to 512 bytes.")
@click.option("--by", metavar="NAME", help="Who acknowledges.")
@common.prints
@common.takes_socket
def ack(client: Client, say: Any, message_ids: tuple[str, ...], note: str | None, by: str | None) -> None:
    """Acknowledge wakes. In a sandbox that may open no socket, a file in ./.tessera/acks/ does the same:
    the service collects it.

    \b
    Example:
      tessera wake ack m_0123456789abcdef
    """
    from tessera.wake import ack_files
    from tessera.wake.errors import NoService

    for message_id in message_ids:
        try:
            answer = client.call("ack", message_id=message_id, source="agent", by=by, note=note)
        except NoService as refusal:
            if refusal.extra.get("errno") not in ack_files.SANDBOXED:
                raise
            path = ack_files.leave(Path.cwd(), message_id)
            answer = {"message_id": message_id, "state": "left", "file": str(path)}
        say(answer, f"{message_id} {answer['state']}")


@click.command()
@click.argument("message_id", metavar="ID")
@click.option(
    "--endpoint", "endpoint_id", metavar="ID", help="Which of several live endpoints takes it over."
)
@click.option("--reason", metavar="TEXT", help="Why, for the log.")
@common.prints
@common.takes_socket
def retry(client: Client, say: Any, message_id: str, endpoint_id: str | None, reason: str | None) -> None:
    """Start the attempts of a failed wake anew. A wake whose endpoint has ended goes to the live one that
    takes wakes for its repository.

    \b
    Example:
      tessera wake retry m_0123456789abcdef
    """
    answer = client.call("retry", message_id=message_id, endpoint_id=endpoint_id, reason=reason)
    say(answer, f"{message_id} {answer['state']}")
    _require_a_way(message_id, answer)


@click.command()
@click.argument("file", type=click.File("rb"))
@click.option("--dry-run", is_flag=True, help="Say what would be sent, and send nothing.")
@common.prints
@common.takes_socket
def replay(client: Client, say: Any, file: Any, dry_run: bool) -> None:
    """Send the wakes of a capture file again, each at most once however often this runs. Exits 1 when a
    line could not be sent. The service's own capture may be replayed too.

    \b
    Example:
      tessera wake replay ~/.local/state/tessera/wake/capture.jsonl --dry-run
    """
    from collections import Counter

    from tessera.wake.replay import lines_until_now
    from tessera.wake.replay import replay as replay_lines

    totals: Counter[str] = Counter()
    for result in replay_lines(client, lines_until_now(file), dry_run=dry_run):
        totals[result.outcome] += 1
        if result.outcome == "refused":
            click.echo(f"line {result.line}: {result.says}", err=True)
    say(dict(totals), ", ".join(f"{number} {name}" for name, number in sorted(totals.items())) or "no lines")
    if totals["refused"]:
        raise click.exceptions.Exit(1)
