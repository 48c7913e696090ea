"""The `tessera wake` commands that send, acknowledge and retry prompts.

A wake is a prompt for an idle agent, which the service calls a message. An endpoint is a registered
destination, such as an agent's terminal.

The decorators from `common` pass a command the wake service's `client`, and `emit(document, text)`, which
prints the document with `--json` and otherwise the text.
"""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any, Final

import click

from tessera.cli.common.options import SECONDS
from tessera.cli.wake import common
from tessera.core.runtime import Runtime, real_runtime
from tessera.core.text.safe_text import visible
from tessera.core.text.text_decoding import NotText, TooLong, read
from tessera.wake import delay_reasons
from tessera.wake.client import Client, find_endpoint
from tessera.wake.errors import BodyTooLarge, NoService, UnknownRepo
from tessera.wake.gita import user_registry
from tessera.wake.limits import BODY_BYTES_MAX

# For each value of `--wait`, the states that end the wait.
REACHED: Final = {
    "written": ("awaiting_ack", "injected", "acknowledged", "failed"),
    "acked": ("acknowledged", "failed"),
}
POLL_SECONDS: Final = 0.2


@click.command()
@click.argument("repo")
@click.option("-m", "--message", "text", metavar="TEXT", help="Text of the wake.")
@click.option("-f", "--file", type=click.File("rb"), help="Read the text from a file, or from stdin with -.")
@click.option(
    "--endpoint", "endpoint_id", metavar="ID", help="Id or name of the endpoint, if several are live."
)
@click.option(
    "--key", metavar="KEY", help="Idempotency key. Repeating the same key and text sends only one wake."
)
@click.option("--sender", default="cli", metavar="REPO", help="Sender: a repository name, cli or operator.")
@click.option(
    "--wait",
    "wait_for",
    type=click.Choice(list(REACHED)),
    help="Wait until the wake is written or acknowledged.",
)
@click.option(
    "--within", type=SECONDS, default=60.0, show_default=True, metavar="SECONDS", help="Timeout for --wait."
)
@common.prints
@common.takes_socket
def send(
    client: Client,
    emit: Any,
    repo: str,
    text: str | None,
    file: Any,
    endpoint_id: str | None,
    key: str | None,
    sender: str,
    wait_for: str | None,
    within: float,
) -> None:
    """Send a wake-up prompt to the agent working in a repository.

    If no repository has the name REPO, it can also name an agent, such as claude-2.

    Prints the reason and exits 1 if delivery has failed, the agent's session has ended, or --wait times out.

    \b
    Example:
      tessera wake send api -m "The review of pr-7 is in." --key pr-7 --wait acked
    """
    if (text is None) == (file is None):
        raise click.UsageError("pass exactly one of -m TEXT and -f FILE")
    try:
        body = read(file, 4 * BODY_BYTES_MAX) if text is None else text
    except TooLong as error:
        raise BodyTooLarge(limit=BODY_BYTES_MAX) from error
    except NotText as error:
        raise click.UsageError(f"cannot read the text from --file: {error}") from error
    runtime = real_runtime()
    try:
        response = _send_to(
            client,
            repo,
            endpoint_id,
            client_id="cli",
            idempotency_key=key or runtime.new_id("cli_"),
            sender_repo=sender,
            body=body,
            provenance="cli",
        )
    except (NoService, UnknownRepo) as error:
        if error.extra.get("repo", repo) == repo and (advice := _advice_for_agent(repo, runtime)):
            raise type(error)(advice, **error.extra) from error
        raise
    if wait_for is None:
        emit(response, f"{response['message_id']} {response['state']}")
        _require_deliverable(response["message_id"], response)
        return
    message = _wait(client, response["message_id"], wait_for, within, real_runtime())
    emit(message, lambda: _outcome(client, message))
    if message["state"] == "failed" or message["state"] not in REACHED[wait_for]:
        raise click.exceptions.Exit(1)


def _send_to(client: Client, name: str, endpoint: str | None, **fields: Any) -> dict[str, Any]:
    """Send a wake to the repository `name` or, if the service knows none, to the agent of that name."""
    from tessera.cli.common import agent_names

    try:
        return client.call(
            "send", target_repo=name, endpoint_id=agent_names.endpoint_id(client, endpoint), **fields
        )
    except UnknownRepo as error:
        may_be_agent = endpoint is None and error.extra.get("repo") == name
        if not (agent := may_be_agent and find_endpoint(client, agent_names.endpoint(client, name))):
            raise
    return client.call("send", target_repo=agent["repos"][0], endpoint_id=agent["endpoint_id"], **fields)


def _advice_for_agent(name: str, runtime: Runtime) -> str | None:
    """Return advice for a user who gave `tessera wake send` an agent's name by mistake.

    That command expects a repository's name. Advice is returned only if `name` matches one of this
    repository's coding agents and no repository has that name. Otherwise the result is None.
    """
    from tessera.team.agent_names import how_to_reach

    if user_registry(runtime).paths(name):
        return None
    return how_to_reach(name, Path.cwd())


def _require_deliverable(message_id: str, response: dict[str, Any]) -> None:
    """Print the reason and exit 1 if a wake-up prompt has failed or its target session has ended.

    In both cases, the prompt will not be delivered unless the user retries it.
    """
    if response["state"] == "failed":
        why = delay_reasons.explained(response.get("last_failure_reason") or "failed")
        click.echo(f"{visible(why)} To try again: tessera wake retry {message_id}", err=True)
    elif response.get("deferred_reason") in delay_reasons.ENDPOINT_ENDED:
        click.echo(delay_reasons.explained(response["deferred_reason"]), err=True)
    else:
        return
    raise click.exceptions.Exit(1)


def _outcome(client: Client, message: dict[str, Any]) -> str:
    """Describe the state of a wake-up prompt, including the reason for any delay.

    If the prompt is queued behind an earlier one, give the reason why the earlier prompt is delayed.
    """
    reason = delay_reasons.why(message)
    behind = ""
    if reason is None and message["state"] == "pending":
        first = client.call("history", endpoint_id=message["endpoint_id"], state=["pending"], limit=1)
        for earlier in first["messages"]:
            if earlier["message_id"] != message["message_id"]:
                reason = delay_reasons.why(earlier)
                behind = f": behind {earlier['message_id']}"
    because = behind + (f": {visible(delay_reasons.explained(reason))}" if reason is not None else "")
    return f"{message['message_id']} {message['state']}{because}"


def _wait(client: Client, message_id: str, wait_for: str, within: float, runtime: Runtime) -> dict[str, Any]:
    from tessera.cli.common.wait_until import poll_until

    def fetch() -> dict[str, Any]:
        return client.call("message", message_id=message_id, include_body=False)["message"]

    def next_delay(message: dict[str, Any]) -> float | None:
        is_over = (
            message["state"] in REACHED[wait_for]
            or message["deferred_reason"] in delay_reasons.ENDPOINT_ENDED
        )
        return None if is_over else POLL_SECONDS

    return poll_until(fetch, next_delay, within, runtime)


@click.command()
@click.argument("message_ids", metavar="ID...", nargs=-1, required=True)
@click.option("--note", metavar="TEXT", help="Note for the sender, up to 512 bytes.")
@click.option("--by", metavar="NAME", help="Name to record with the acknowledgement.")
@common.prints
@common.takes_socket
def ack(client: Client, emit: Any, message_ids: tuple[str, ...], note: str | None, by: str | None) -> None:
    """Acknowledge receipt of wake-up prompts.

    In a sandbox that blocks sockets, the command writes the acknowledgement to a file in ./.tessera/acks/.
    The wake service reads it from there.

    \b
    Example:
      tessera wake ack m_0123456789abcdef
    """
    from tessera.wake import ack_files

    for message_id in message_ids:
        try:
            response = client.call("ack", message_id=message_id, source="agent", by=by, note=note)
        except NoService as error:
            if error.extra.get("errno") not in ack_files.SANDBOXED:
                raise
            path = ack_files.leave(Path.cwd(), message_id)
            response = {"message_id": message_id, "state": "left", "file": str(path)}
        emit(response, f"{message_id} {response['state']}")


@click.command()
@click.argument("message_id", metavar="ID")
@click.option(
    "--endpoint", "endpoint_id", metavar="ID", help="Endpoint to move the wake to if several are live."
)
@click.option("--reason", metavar="TEXT", help="Reason to record in the log.")
@common.prints
@common.takes_socket
def retry(client: Client, emit: Any, message_id: str, endpoint_id: str | None, reason: str | None) -> None:
    """Retry a wake-up prompt that could not be delivered.

    The attempt count is reset. If the original agent session has ended, the prompt goes to a running session
    for the same repository.

    \b
    Example:
      tessera wake retry m_0123456789abcdef
    """
    from tessera.cli.common import agent_names

    response = client.call(
        "retry",
        message_id=message_id,
        endpoint_id=agent_names.endpoint_id(client, endpoint_id),
        reason=reason,
    )
    emit(response, f"{message_id} {response['state']}")
    _require_deliverable(message_id, response)


@click.command()
@click.argument("message_id", metavar="ID")
@common.prints
@common.takes_socket
def withdraw(client: Client, emit: Any, message_id: str) -> None:
    """Cancel the delivery of a wake-up prompt.

    Exits 1 if its delivery has already ended, or it is being typed.

    \b
    Example:
      tessera wake withdraw m_0123456789abcdef
    """
    response = client.call("withdraw", message_id=message_id)
    if not response["withdrawn"]:
        state = "being typed" if response["state"] == "pending" else response["state"]
        raise click.ClickException(f"cannot withdraw {message_id}: it is already {state}")
    emit(response, f"{message_id} withdrawn")


@click.command()
@click.argument("file", type=click.File("rb"))
@click.option("--dry-run", is_flag=True, help="Report what would be sent without sending it.")
@common.prints
@common.takes_socket
def replay(client: Client, emit: Any, file: Any, dry_run: bool) -> None:
    """Resend the wake-up prompts recorded in a capture file.

    A capture file is a JSON Lines log of prompts, such as the capture.jsonl that the wake service writes.
    Each prompt is sent at most once, even if you replay the file again. Exits 1 if a line could not be sent.

    \b
    Example:
      tessera wake replay ~/.local/state/tessera/wake/capture.jsonl --dry-run
    """
    from tessera.wake import capture_log

    totals: Counter[str] = Counter()
    for result in capture_log.replay(client, capture_log.lines_until_now(file), dry_run=dry_run):
        totals[result.outcome] += 1
        if result.outcome == "refused":
            click.echo(f"line {result.line}: {result.detail}", err=True)
    emit(dict(totals), ", ".join(f"{number} {name}" for name, number in sorted(totals.items())) or "no lines")
    if totals["refused"]:
        raise click.exceptions.Exit(1)
