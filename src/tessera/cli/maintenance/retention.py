"""`tessera retention`: how long things are kept, and the proof of what was removed."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import click

from tessera.cli.common import options
from tessera.core.text_decoding import decoded

if TYPE_CHECKING:
    from tessera.library import Tessera

FOREVER: Final = "forever"
SORTS: Final = ("tasks", "outputs", "events", "items", "records", "objects")
BACKUP: Final = "What is removed does not come back: `tessera backup FILE` keeps a copy."


class Days(click.ParamType[float | None]):
    """A number of days, or the word for good."""

    name = "days"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float | None:
        """The days; None is for good."""
        if value == FOREVER:
            return None
        try:
            return float(str(value).removesuffix("d"))
        except ValueError:
            self.fail(f"{value!r} is no number of days, nor the word {FOREVER}", param, ctx)


@click.group()
def retention() -> None:
    """Say how long things are kept. Without a term nothing is ever removed.

    Ids, idempotency keys and receipts of removed tasks stay, in a signed tree: docs/guides/retention.md.

    \b
    Example:
      tessera retention set tasks builds 30
    """


@retention.command()
@options.prints
@options.takes_store
def show(store: Tessera, say: Any) -> None:
    """Show every term, and what it has removed so far.

    \b
    Example:
      tessera retention show
    """
    say(store.retention())


@retention.command("set")
@click.argument("what", type=click.Choice(SORTS))
@click.argument("name")
@click.argument("days", type=Days())
@click.option("--dry-run", is_flag=True, help="Only say what the term would remove now.")
@click.option("--yes", is_flag=True, help="Do not ask. Needed without a terminal.")
@options.prints
@options.takes_store
def set_(
    store: Tessera, say: Any, what: str, name: str, days: float | None, dry_run: bool, yes: bool
) -> None:
    """Keep WHAT of NAME for some DAYS, or forever. NAME '*' is each that has no term of its own.

    tasks, outputs and events are those of a queue, items those of a feed. records are the replaced versions
    in a store, objects those in a bucket: the latest version always stays. The command first says what would
    be removed now, and asks.

    \b
    Example:
      tessera retention set tasks builds 30 --dry-run
      tessera retention set tasks builds 30
    """
    if days is not None:
        found = store.expired(what, name, days)
        if dry_run:
            say(found)
            return
        if found.number:
            click.echo(f"{found.number:,} {what} are older, and will be removed. {BACKUP}", err=True)
            if not yes and not sys.stdin.isatty():
                raise click.UsageError("Nobody is here to be asked: add --yes to set the term.")
            if not yes:
                click.confirm("Set the term?", abort=True, err=True)
    elif dry_run:
        raise click.UsageError(f"--dry-run: what is kept {FOREVER} is never removed")
    say(store.set_retention(what, name, days))


@retention.command()
@options.prints
@options.takes_store
def run(store: Tessera, say: Any) -> None:
    """Remove all that is older than its term now. Else the reaper does it, a little at a time.

    \b
    Example:
      tessera retention run
    """
    from tessera.retention.models import Removed

    say(Removed(removed=store.remove_expired(), more=False))


@retention.command()
@options.takes_store
def root(store: Tessera) -> None:
    """Print the signed root of the receipts of removed tasks. Keep it where nobody can change it.

    `tessera verify --root FILE` tells later whether they are still the same.

    \b
    Example:
      tessera retention root > root.txt
    """
    signed_root = store.retention().signed_root
    if signed_root is None:
        raise click.ClickException("there is no root yet: retention has removed no task")
    click.echo(signed_root, nl=False)


@retention.command()
@options.task
@click.option(
    "--root",
    "kept",
    type=click.File("rb"),
    metavar="FILE",
    help="A signed root that was published: prove it by that one, not by today's.",
)
@options.prints
@options.takes_store
def proof(store: Tessera, say: Any, task_id: str, kept: BinaryIO | None) -> None:
    """Show what stays of a removed task, with its proof.

    With --json it is a file that the programs of `tessera retention verifier` check offline.

    \b
    Example:
      tessera retention proof pr-7 --root root.txt --json > proof.json
    """
    if kept is None:
        say(store.removed_task(task_id))
        return
    try:
        _, size, digest, *_ = decoded(kept.read()).splitlines()
        leaves = int(size)
    except ValueError:
        raise click.BadParameter("not what `tessera retention root` prints", param_hint="--root") from None
    proved = store.removed_task(task_id, leaves)
    if proved.signed_root.splitlines()[2] != digest:
        raise click.ClickException(
            "the receipts do not lead to that root: it is another store's, or they changed"
        )
    say(proved)


@retention.command()
@click.argument("language", type=click.Choice(("python", "javascript")))
def verifier(language: str) -> None:
    """Print a program that checks a proof.

    It is one file and needs nothing of Tessera.

    \b
    Example:
      tessera retention verifier python > verify_receipt.py
      python verify_receipt.py proof.json --root root.txt
    """
    from importlib.resources import files

    name = {"python": "verify_receipt.py", "javascript": "verify_receipt.mjs"}[language]
    click.echo((files("tessera") / "retention" / "verifiers" / name).read_bytes(), nl=False)
