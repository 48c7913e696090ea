"""The `retention` commands, which set how long data is kept and audit deleted tasks' results.

A removed task leaves its receipts (hashes of its results) in a Merkle tree, whose signed top hash is the
root. The API calls a retention period a term.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import click

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.text.safe_text import visible
from tessera.core.text.text_decoding import decoded
from tessera.core.timestamps import moment

if TYPE_CHECKING:
    from tessera.library import Tessera

FOREVER: Final = "forever"
DATA_TYPES: Final = ("tasks", "outputs", "transcripts", "events", "items", "records", "objects")
BACKUP_HINT: Final = "This cannot be undone. To keep a copy, run `tessera backup FILE` first."


class Days(click.ParamType[float | None]):
    """A number of days, or `forever`."""

    name = "days"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float | None:
        """Return the number of days, or None for `forever`."""
        if value == FOREVER:
            return None
        try:
            return float(str(value).removesuffix("d"))
        except ValueError:
            self.fail(f"{value!r} is not a number of days or {FOREVER!r}", param, ctx)


@click.group()
def retention() -> None:
    """Manage how long data is kept.

    Transcripts are kept for 30 days by default. Nothing else is removed until you set a retention period.
    When a task is removed, its id, idempotency keys and receipts (hashes of its submitted results) are kept.
    With a receipt, you can still prove what the task's result was. For details, see
    docs/guides/retention.md in Tessera's repository.

    \b
    Example:
      tessera retention set tasks builds 30
    """


@retention.command()
@options.prints
@options.takes_store
def show(store: Tessera, emit: Any) -> None:
    """List the retention periods and how much data was removed.

    \b
    Example:
      tessera retention show
    """
    emit(store.retention())


@retention.command("set")
@click.argument("what", type=click.Choice(DATA_TYPES))
@click.argument("name")
@click.argument("days", type=Days())
@click.option("--dry-run", is_flag=True, help="Show how much would be removed, without changing anything.")
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt. Required without a terminal.")
@options.prints
@options.takes_store
def set_(
    store: Tessera, emit: Any, what: str, name: str, days: float | None, dry_run: bool, yes: bool
) -> None:
    """Set a retention period.

    The first argument is the type of data. NAME selects where the period applies, such as the queue `builds`;
    see the table below. Use '*' as NAME to set the default. DAYS is the number of days to keep the data, or
    `forever`.

    If some existing data is older than the new period, the command shows how much would be removed and asks
    for confirmation.

    \b
    Type of data            NAME
    tasks, outputs, events  a queue
    transcripts             a queue (default: 30 days after a task ends)
    items                   a feed
    records                 a record store (the latest version is always kept)
    objects                 a bucket (the latest version is always kept)

    \b
    Example:
      tessera retention set tasks builds 30 --dry-run
      tessera retention set tasks builds 30
    """
    if days is not None:
        expired = store.expired(what, name, days)
        if dry_run:
            emit(expired)
            return
        if expired.number:
            click.echo(
                f"{expired.number:,} {what} are older than this and will be removed, unless other tasks "
                f"still need them. {BACKUP_HINT}",
                err=True,
            )
            if not yes and not sys.stdin.isatty():
                raise click.UsageError("Cannot ask for confirmation without a terminal. Add --yes.")
            if not yes:
                click.confirm("Set the retention period?", abort=True, err=True)
    elif dry_run:
        raise click.UsageError(f"--dry-run has nothing to preview: a period of {FOREVER!r} removes no data")
    emit(store.set_retention(what, name, days))


@retention.command()
@options.prints
@options.takes_store
def run(store: Tessera, emit: Any) -> None:
    """Remove all expired data now.

    Without this command, a running service removes expired data gradually in the background.

    \b
    Example:
      tessera retention run
    """
    emit(models.Removed(removed=store.remove_expired(), more=False))


@retention.command()
@options.takes_store
def root(store: Tessera) -> None:
    """Print a signed hash that covers all removed tasks.

    When retention removes a task, it keeps the task's receipts (hashes of its results) in a Merkle tree. This
    command prints the tree's top hash, called the root. Save the root where it cannot be modified. Later,
    `tessera verify --root FILE` checks that the receipts have not changed.

    \b
    Example:
      tessera retention root > root.txt
    """
    signed_root = store.retention().signed_root
    if signed_root is None:
        raise click.ClickException(
            "there is no root hash to print yet: it is created when retention first removes a task or output"
        )
    click.echo(signed_root, nl=False)


@retention.command()
@options.task
@click.option(
    "--root",
    "root_file",
    type=click.File("rb"),
    metavar="FILE",
    help="Build the proof for this saved signed root. Default: the current root.",
)
@options.prints
@options.takes_store
def proof(store: Tessera, emit: Any, task_id: str, root_file: BinaryIO | None) -> None:
    """Show proof that a deleted task's results were recorded.

    When retention removes a task, the task's receipts (hashes of its results) are kept in a signed Merkle
    tree. This command prints each receipt with a proof that it is in the tree. The --json output can be
    checked offline with the script from `tessera retention verifier`.

    \b
    Example:
      tessera retention proof pr-7 --root root.txt --json > proof.json
    """
    if root_file is None:
        emit(store.removed_task(task_id))
        return
    try:
        # A signed root starts with three lines: its origin, the number of leaves, and the hash.
        _, size, digest, *_ = decoded(root_file.read()).splitlines()
        leaves = int(size)
    except ValueError:
        raise click.BadParameter(
            "the file must contain the output of `tessera retention root`", param_hint="--root"
        ) from None
    proved = store.removed_task(task_id, leaves)
    if proved.signed_root.splitlines()[2] != digest:
        raise click.ClickException(
            "the hash in the --root file does not match this store's record of removed tasks. Check that "
            "the file is from this store. If it is, the file or the store has been altered"
        )
    emit(proved)


@retention.command()
@click.argument("language", type=click.Choice(("python", "javascript")))
def verifier(language: str) -> None:
    """Print a script that verifies a removed task's result hashes.

    When retention removes a task, the hashes of its results are kept. `tessera retention proof` prints a
    proof that they have not changed, and this script checks that proof. The script is a single file and does
    not need Tessera.

    \b
    Example:
      tessera retention verifier python > verify_receipt.py
      tessera retention root > root.txt
      tessera retention proof pr-7 --root root.txt --json > proof.json
      python verify_receipt.py proof.json --root root.txt
    """
    from importlib.resources import files

    name = {"python": "verify_receipt.py", "javascript": "verify_receipt.mjs"}[language]
    click.echo((files("tessera.retention") / "verifiers" / name).read_bytes(), nl=False)


@view
def _render_retention(response: models.Retention) -> Renderable:
    """Show a table of retention periods, and the number of receipts kept for removed tasks."""
    periods = (*response.terms, *response.transcript_terms)
    rows = ((period.what, period.name, _days(period.days), period.removed) for period in periods)
    table = text_layout.table(
        "what, name, kept for, removed",
        rows,
        none="No retention periods are set. Transcripts are kept for 30 days, everything else forever.",
    )
    if not response.receipts:
        return table
    summary = (
        f"The signed tree has {response.receipts:,} receipts of removed tasks. See `tessera retention root`."
    )
    return Group(table, Text(summary))


@view
def _render_term(response: models.Term) -> Renderable:
    """Show one retention period."""
    period = "forever" if response.days is None else f"for {_days(response.days)}"
    return Text(visible(f"{response.what} of {response.name} are kept {period}."))


@view
def _render_expired(response: models.Expired) -> Renderable:
    """Show how much existing data a retention period would remove."""
    oldest = "" if response.oldest_at is None else f" (oldest: {moment(response.oldest_at)})"
    return Text(visible(f"{response.number:,} {response.what} of {response.name} would be removed{oldest}."))


@view
def _render_removed(response: models.Removed) -> Renderable:
    """Show how many items were removed."""
    return Text(f"{response.removed:,} removed.")


@view
def _render_removed_task(response: models.RemovedTaskView) -> Renderable:
    """Show a deleted task and the receipts (result hashes) that were kept for it."""
    rows = (
        (receipt.fencing_token, receipt.state, moment(receipt.at), receipt.sha256, receipt.leaf)
        for receipt in response.receipts
    )
    head = f"Task {response.task_id} in queue {response.queue} was removed on {response.removed_on}."
    return Group(Text(visible(head)), text_layout.table("token, state, at, receipt, leaf", rows, none=""))


def _days(days: float | None) -> str:
    return "forever" if days is None else f"{days:g} days"
