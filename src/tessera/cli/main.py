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

from tessera.cli.command_table import Table
from tessera.cli.common import environment
from tessera.core.errors import TesseraError

# heading -> command -> (module of this package that holds it under the same name, what it does)
COMMANDS: Final[dict[str, dict[str, tuple[str, str]]]] = {
    "Agents on a repository": {
        "init": ("workers.swarm", "Write `swarm.toml`, which says which agents work on this repository."),
        "up": ("workers.swarm", "Start the agents that `swarm.toml` names, and keep them running."),
        "down": ("workers.swarm", "End the agents of this repository."),
        "open": ("workers.swarm", "Sit down at a live session, or open the conversation of a task's agent."),
    },
    "Queues and tasks": {
        "queues": ("queues.commands", "Define, list, pause and resume queues."),
        "limits": ("queues.limits", "Say how many tasks may run at once, and pause what must wait."),
        "enqueue": ("tasks.commands", "Put a task on a queue."),
        "enqueue-batch": ("tasks.batches", "Put the tasks of a file on queues."),
        "tasks": ("tasks.commands", "List and find tasks, show one, requeue or cancel many."),
        "results": ("tasks.results", "List or export what became of all tasks of a queue."),
        "schedules": (
            "queues.schedules",
            "Enqueue tasks by the clock: define, list, pause, run and remove schedules.",
        ),
        "notes": ("handover.commands", "Leave notes on tasks and queues, and read them."),
        "questions": (
            "handover.commands",
            "Ask about a task while you work on it; list questions and answer them.",
        ),
        "instructions": ("handover.commands", "Say what whoever works on a queue has to know."),
        "cancel": ("tasks.commands", "End a task and its unfinished descendants."),
        "requeue": ("tasks.commands", "Run a dead task again."),
    },
    "Working": {
        "work": ("workers.work", "Run a command, or an agent, for each task of a queue."),
        "land": ("workers.land", "Merge the branches that agents have finished, one at a time."),
        "claim": ("leases.commands", "Take the next task of one or more queues."),
        "heartbeat": ("leases.commands", "Keep a lease alive."),
        "read-lease": ("leases.commands", "Read what came with a lease, piece by piece."),
        "submit": ("leases.commands", "Hand in what came of a lease."),
        "submit-batch": ("tasks.batches", "Hand in what came of many leases, each standing alone."),
        "split": ("leases.commands", "Turn a task into children and let it wait for them."),
        "park": ("leases.commands", "Give a lease back until somebody supplies what is missing."),
        "resume": ("leases.commands", "Supply what a parked task waits for."),
        "release": ("leases.commands", "Give a lease back unharmed."),
        "guide": ("leases.guide", "Print what a worker has to know, on one page."),
        "jobs": ("leases.jobs", "Note the model jobs of a lease, update and list them."),
    },
    "Documents and files": {
        "records": ("data.records", "Keep JSON documents under a key of a store, every version of them."),
        "feeds": ("data.feeds", "Publish documents to feeds, and follow them."),
        "blobs": ("data.blobs", "Store bytes under their hash, and read them back verified."),
        "buckets": ("data.objects", "Make, describe and list buckets."),
        "objects": ("data.objects", "Keep files under a key of a bucket, every version of them."),
        "nouns": ("data.nouns", "Find records and objects by their words, look at them, read parts."),
        "reflex": ("data.reflex", "Learn a step for something, and recall it later."),
    },
    "Watching": {
        "top": ("monitoring.top", "Watch who works on what and what waits for you, and act on it."),
        "counts": ("monitoring.overview", "Show how many tasks are in each state."),
        "health": ("monitoring.overview", "Show whether the store answers, and what is late in it."),
        "workers": ("tasks.triage", "Show who works on what, and who fell silent."),
        "costs": ("tasks.triage", "Show what model jobs have cost."),
        "events": ("monitoring.overview", "Read the log, or follow it."),
        "alerts": (
            "monitoring.alerts",
            "Tell people what needs them: questions, dead tasks, queues that stand still.",
        ),
        "reap": ("monitoring.overview", "Settle everything that has fallen due."),
    },
    "Serving": {
        "serve": ("service.serve", "Serve the store over HTTP."),
        "openapi": ("service.openapi", "Print the description of the HTTP interface."),
        "mcp": ("mcp.commands", "Give an agent the tools of a worker, over MCP."),
    },
    "Upkeep": {
        "verify": ("maintenance.commands", "Compute again what the store claims about itself."),
        "export": ("maintenance.export_store", "Write the store, or some of its queues, as lines of JSON."),
        "import": ("maintenance.export_store", "Read what `export` has written."),
        "backup": ("maintenance.commands", "Copy the store to a file, as of one instant, while others work."),
        "restore": ("maintenance.commands", "Make the store of a backup."),
        "new-epoch": ("maintenance.commands", "Let nothing count that was handed out before."),
        "migrate-store": (
            "maintenance.migrate_store",
            "Move the whole store between SQLite, PostgreSQL and Cloudflare D1.",
        ),
        "retention": ("maintenance.retention", "Say how long things are kept."),
        "doctor": ("maintenance.commands", "Say what is wrong with the store, in plain words."),
    },
    "Workspaces": {
        "lite": ("lite", "Give work to a workspace's agents, and prove who won it."),
    },
    "Messages": {
        "message": ("message.commands", "Send, read and verify mail between agents."),
    },
    "Terminals": {
        "wake": ("wake", "Wake agents in their terminals, and learn whether they have it."),
    },
    "Keys": {
        "keys": ("access.keys", "Issue, list and revoke keys."),
        "approvals": ("access.keys", "Approve a key that may hold the `public` effect class."),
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

            from tessera.cli.common.bash_completion import WholeWords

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
