"""`tessera`: the table of commands, and the one place where a refusal becomes a line and an exit code.

A command's module is imported when that command runs, so `tessera --help` costs no more than click itself.
"""

from __future__ import annotations

import atexit
import errno
import gc
import os
from typing import Any, Final

import click

from tessera.cli import environment
from tessera.cli.command_table import Table
from tessera.core.errors import TesseraError

# heading -> command -> (module of this package that holds it under the same name, what it does)
COMMANDS: Final[dict[str, dict[str, tuple[str, str]]]] = {
    "Agents on a repository": {
        "init": ("swarm", "Write `swarm.toml`, which says which agents work on this repository."),
        "up": ("swarm", "Start the agents that `swarm.toml` names, and keep them running."),
        "down": ("swarm", "End the agents of this repository."),
        "open": ("swarm", "Sit down at a live session, or open the conversation of a task's agent."),
    },
    "Queues and tasks": {
        "queues": ("queues", "Define, list, pause and resume queues."),
        "limits": ("limits", "Say how many tasks may run at once, and pause what must wait."),
        "enqueue": ("tasks", "Put a task on a queue."),
        "enqueue-batch": ("batch_commands", "Put the tasks of a file on queues."),
        "tasks": ("tasks", "List and find tasks, show one, requeue or cancel many."),
        "results": ("results", "List or export what became of all tasks of a queue."),
        "schedules": (
            "schedules",
            "Enqueue tasks by the clock: define, list, pause, run and remove schedules.",
        ),
        "notes": ("handover", "Leave notes on tasks and queues, and read them."),
        "questions": ("handover", "Ask about a task while you work on it; list questions and answer them."),
        "instructions": ("handover", "Say what whoever works on a queue has to know."),
        "cancel": ("tasks", "End a task and its unfinished descendants."),
        "requeue": ("tasks", "Run a dead task again."),
    },
    "Working": {
        "work": ("work", "Run a command, or an agent, for each task of a queue."),
        "land": ("land", "Merge the branches that agents have finished, one at a time."),
        "claim": ("lease_commands", "Take the next task of one or more queues."),
        "heartbeat": ("lease_commands", "Keep a lease alive."),
        "read-lease": ("lease_commands", "Read what came with a lease, piece by piece."),
        "submit": ("lease_commands", "Hand in what came of a lease."),
        "submit-batch": ("batch_commands", "Hand in what came of many leases, each standing alone."),
        "split": ("lease_commands", "Turn a task into children and let it wait for them."),
        "park": ("lease_commands", "Give a lease back until somebody supplies what is missing."),
        "resume": ("lease_commands", "Supply what a parked task waits for."),
        "release": ("lease_commands", "Give a lease back unharmed."),
        "guide": ("guide", "Print what a worker has to know, on one page."),
        "jobs": ("jobs", "Note the model jobs of a lease, update and list them."),
    },
    "Documents and files": {
        "records": ("records", "Keep JSON documents under a key of a store, every version of them."),
        "feeds": ("feeds", "Publish documents to feeds, and follow them."),
        "blobs": ("blobs", "Store bytes under their hash, and read them back verified."),
        "buckets": ("objects", "Make, describe and list buckets."),
        "objects": ("objects", "Keep files under a key of a bucket, every version of them."),
        "nouns": ("nouns", "Find records and objects by their words, look at them, read parts."),
        "reflex": ("reflex", "Learn a step for something, and recall it later."),
    },
    "Watching": {
        "top": ("top", "Watch who works on what and what waits for you, and act on it."),
        "counts": ("overview", "Show how many tasks are in each state."),
        "health": ("overview", "Show whether the store answers, and what is late in it."),
        "workers": ("triage", "Show who works on what, and who fell silent."),
        "costs": ("triage", "Show what model jobs have cost."),
        "events": ("overview", "Read the log, or follow it."),
        "alerts": ("alerts", "Tell people what needs them: questions, dead tasks, queues that stand still."),
        "reap": ("overview", "Settle everything that has fallen due."),
    },
    "Serving": {
        "serve": ("serve", "Serve the store over HTTP."),
        "openapi": ("openapi", "Print the description of the HTTP interface."),
        "mcp": ("mcp", "Give an agent the tools of a worker, over MCP."),
    },
    "Upkeep": {
        "verify": ("upkeep", "Compute again what the store claims about itself."),
        "export": ("export_store", "Write the store, or some of its queues, as lines of JSON."),
        "import": ("export_store", "Read what `export` has written."),
        "backup": ("upkeep", "Copy the store to a file, as of one instant, while others work."),
        "restore": ("upkeep", "Make the store of a backup."),
        "new-epoch": ("upkeep", "Let nothing count that was handed out before."),
        "migrate-store": (
            "migrate_store",
            "Move the whole store between SQLite, PostgreSQL and Cloudflare D1.",
        ),
        "retention": ("retention", "Say how long things are kept."),
        "doctor": ("upkeep", "Say what is wrong with the store, in plain words."),
    },
    "Workspaces": {
        "lite": ("lite", "Give work to a workspace's agents, and prove who won it."),
    },
    "Messages": {
        "message": ("message", "Send, read and verify mail between agents."),
    },
    "Terminals": {
        "wake": ("wake", "Wake agents in their terminals, and learn whether they have it."),
    },
    "Keys": {
        "keys": ("keys", "Issue, list and revoke keys."),
        "approvals": ("keys", "Approve a key that may hold the `public` effect class."),
    },
}


class Refused(click.ClickException):
    """The store's refusal on its way out: exit code 1, the code and the detail on stderr."""

    def __init__(self, refusal: TesseraError) -> None:
        super().__init__(f"{refusal.code}: {refusal}")

    def show(self, file: Any = None) -> None:
        click.echo(f"error: {self.message}", file=file, err=True)


class Commands(Table):
    """The table as a click group."""

    def __init__(self, **attributes: Any) -> None:
        super().__init__(COMMANDS, **attributes)

    def main(self, *args: Any, **options: Any) -> Any:
        """Run a command, or answer a shell that completes one."""
        if "_TESSERA_COMPLETE" in os.environ:
            from click.shell_completion import add_completion_class

            from tessera.cli.bash_completion import WholeWords

            add_completion_class(WholeWords)
        return super().main(*args, **options)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command, once the environment that its options are read from is in order."""
        atexit.register(gc.freeze)  # the last search for garbage would take a tenth of a command's time
        environment.clean(os.environ)
        if args[:2] != ["wake", "hook"]:  # an agent shows its user whatever a hook prints
            for name, meant in environment.misspelt(os.environ):
                click.echo(f"warning: {name} is no setting: did you mean {meant}?", err=True)
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command; whatever the store or this machine refuses is rendered here and nowhere else."""
        try:
            return super().invoke(ctx)
        except TesseraError as refusal:
            raise Refused(refusal) from refusal
        except OSError as error:
            if error.errno == errno.EPIPE:
                raise  # whoever reads has enough: click ends without a word
            where = "" if error.filename is None else f" ({error.filename})"
            raise Refused(TesseraError(f"this machine refused: {error.strerror or error}{where}")) from error


@click.group(cls=Commands, context_settings={"max_content_width": 100})
@click.option("--store", metavar="URL", help="The store, as every command takes it.")
@click.version_option(package_name="tessera-swarm", prog_name="tessera")
def main(store: str | None) -> None:
    """Coordinate a swarm of agents: queues, leases, receipts.

    \b
    Example:
      tessera queues define builds
      tessera enqueue builds compile '{"target": "docs"}'
      tessera work builds --worker w1 -- ./compile.sh

    The store is a file (./tessera.db) or what --store or TESSERA_STORE names. Exit codes: 0 done, 1 refused
    or failed with "error: CODE: DETAIL" on stderr (a lite claim's rejection is an answer on stdout), 2 wrong
    usage.
    """
    if store is not None:
        os.environ["TESSERA_STORE"] = store  # where a command looks that is told of no other


if __name__ == "__main__":
    main(prog_name="tessera")
