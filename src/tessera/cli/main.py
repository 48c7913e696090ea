"""The `tessera` command: the command table, top-level help and error reporting.

A command's module is imported only when it runs, so `tessera --help` costs no more than importing click.
"""

from __future__ import annotations

import atexit
import errno
import gc
import os
from typing import Any, Final

import click

from tessera.cli.command_table import STORE_SYNONYMS, TYPED_WORDS, Headings, Table, resolved
from tessera.cli.common import environment
from tessera.core.errors import TesseraError
from tessera.core.names import VERSION

COMMANDS: Final[Headings] = {
    "Team": {
        "team": ("team.command", "Set up this repository, so that your agent can lead others."),
        "demo": ("workers.demo", "Watch simulated agents work on a sample repository."),
        "message": ("message", "Read what agents told each other, and send them mail."),
        "down": ("workers.up", "Stop this repository's agents."),
    },
    "Tasks": {
        "enqueue": ("tasks.enqueue", "Add a task, or a file of tasks. --to chooses the agent."),
        "enqueue-batch": ("tasks.batches", "Like `enqueue --file`, for files that name their queues."),
        "tasks": ("tasks.commands", "List, show, edit and cancel tasks."),
        "search": ("tasks.search:find", "Search tasks, results, records and files."),
        "tell": ("tasks.replies", "Correct or add to a task that is under way."),
        "answer": ("tasks.replies", "Answer a task's question, approval or review."),
        "retry": ("tasks.bulk:requeue_many", "Run failed or finished tasks again."),
        "requeue": ("tasks.commands", "Lower-level `retry`: one task, and prints the new id."),
        "rerun": ("tasks.steps", "Run any task again as a new task, optionally from a step."),
        "cancel": ("tasks.commands", "Cancel a task and its unfinished child tasks."),
        "results": ("tasks.results", "List or export the results of a queue."),
        "questions": ("handover", "List and answer workers' questions, or ask one."),
        "notes": ("handover", "Add and read notes on tasks and queues."),
    },
    "Monitoring": {
        "status": ("monitoring.status", "Show what needs attention or is running."),
        "top": ("monitoring.status", "Live `status`: watch workers, queues and failures."),
        "logs": ("tasks.logs", "Show a task's attempts, errors and result."),
        "steps": ("tasks.steps", "Show the inputs, outputs and costs of a Python task's steps."),
        "stream": ("tasks.steps", "Print what a Python task's steps emit, as it arrives."),
        "failures": ("tasks.search", "Show why tasks failed, grouped by error."),
        "costs": ("monitoring.commands", "Show LLM costs by queue, model and day."),
        "workers": ("monitoring.commands", "Show busy and unresponsive workers."),
        "stats": ("monitoring.statistics", "Show run times and failure rates by worker, queue or time."),
        "counts": ("monitoring.commands", "Lower-level `status`: each queue's task counts."),
        "health": ("monitoring.commands", "Lower-level `doctor`: a database check for probes."),
        "events": ("monitoring.commands", "Read or follow the event log."),
        "alerts": ("monitoring.alerts", "Get notified of questions, failures and stalled queues."),
    },
    "Queues": {
        "queues": ("queues.commands", "Create, list, pause and resume queues."),
        "pause": ("queues.commands:pause", "Pause a queue (undo with `unpause`)."),
        "unpause": ("queues.commands:resume", "Resume a paused queue."),
        "limits": ("queues.limits", "Set concurrency limits and rate limits."),
        "schedules": ("queues.schedules", "Schedule recurring tasks by cron or interval."),
        "instructions": ("handover", "Set instructions for the workers of a queue."),
    },
    "Coding agents": {
        "init": ("team.init", "Lower-level `team`: only write `swarm.toml`."),
        "plan": ("workers.plan", "Have an agent break a goal down into a list of tasks."),
        "up": ("workers.up", "Start and supervise the coding agents in `swarm.toml`."),
        "open": ("workers.up", "Attach to a running agent, or reopen a task's conversation."),
        "redo": ("workers.steering", "Have an agent do a finished task again, with your comment."),
        "take-over": ("workers.steering", "Stop a task's agent, and finish its branch yourself."),
        "try": ("workers.steering", "Prepare a directory in which you can run a task's change."),
        "review": ("review", "Review agents' branches: approve, reject or request changes."),
        "accept": ("review", "Accept a coding task that changed nothing."),
        "signing-key": (
            "maintenance.provenance",
            "Print the public key for checking Tessera's signed merges.",
        ),
        "land": ("workers.land", "Lower-level `up`: run only the merge queue."),
    },
    "Workers": {
        "work": ("workers.work", "Run a command or Python app for each task."),
        "replay": ("workers.replay", "Check unfinished Python tasks against new code."),
        "claim": ("leases", "Take the next task and lease (reserve) it for a while."),
        "heartbeat": ("leases", "Extend a task's lease and report progress."),
        "heartbeat-batch": ("tasks.batches", "Extend the leases of many tasks."),
        "read-lease": ("leases", "Read a claimed task's input in chunks, if it is large."),
        "submit": ("leases", "Submit a task's result."),
        "submit-batch": ("tasks.batches", "Submit the results of many tasks."),
        "split": ("leases", "Split a task into up to 100 child tasks."),
        "fan-out": ("leases", "Like `split`, but for up to 10,000 child tasks."),
        "park": ("leases", "Suspend a task until someone answers its question."),
        "resume": ("leases", "Answer a waiting task's question so that it continues."),
        "release": ("leases", "Return a task to its queue without counting a failure."),
        "jobs": ("jobs", "Record and list a task's LLM calls and their costs."),
        "lite": ("lite", "Claim tasks with a verifiable proof."),
        "wake": ("wake", "Wake idle agents when they have work or mail."),
        "guide": ("guide", "Print a one-page guide to working on tasks, for agents."),
    },
    "Documents and files": {
        "records": ("data.records", "Store versioned JSON documents by key."),
        "feeds": ("data.feeds", "Append JSON documents to named streams and follow them."),
        "blobs": ("data.files", "Store and fetch files by their hash."),
        "buckets": ("data.files", "Create and list the buckets that `objects` stores files in."),
        "objects": ("data.files", "Store versioned files in buckets."),
        "documents": ("data.search", "Search the text of all stored documents and files."),
        "reflex": ("data.search", "Save solutions to known problems, for agents to look up."),
    },
    "Server and access": {
        "serve": ("service", "Start the web UI and the HTTP API, and print a sign-in link."),
        "sign-in": ("access", "Print a link that signs you in to the web UI."),
        "openapi": ("service", "Print the OpenAPI description of the HTTP API."),
        "mcp": ("mcp.commands", "Lower-level `team`: give one program Tessera's tools."),
        "keys": ("access", "Issue, list and revoke API keys."),
        "key-approvals": ("access", "Approve the creation of a high-risk API key."),
    },
    "Maintenance": {
        "doctor": ("maintenance.commands", "Diagnose problems with the store."),
        "verify": ("maintenance.commands", "Verify the integrity of stored data or signed git commits."),
        "backup": ("maintenance.commands", "Back up the store (but not mail) while it is in use."),
        "restore": ("maintenance.commands", "Restore a store from a backup."),
        "export": ("maintenance.transfer", "Export the store or some of its queues as JSON Lines."),
        "import": ("maintenance.transfer", "Import a file written by `export`."),
        "migrate-store": (
            "maintenance.transfer",
            "Move a store between SQLite, PostgreSQL and Cloudflare D1.",
        ),
        "upgrade-store": ("maintenance.commands", "Upgrade the store's tables to this version."),
        "retention": ("maintenance.retention", "Set how long data is kept, and delete old data."),
        "purge": ("maintenance.commands", "Clear the remains of deleted data in a SQLite file."),
        "reap": ("monitoring.commands", "Recover tasks whose leases expired, and apply timeouts."),
        "new-epoch": ("maintenance.commands", "Invalidate all leases. Run this after pg_restore or similar."),
    },
}
# The commands that `tessera --help` lists. It must fit a terminal of 80 by 24.
MAIN_COMMANDS: Final = {
    "Start here": ("team", "demo"),
    "Hand out work from a shell": ("enqueue", "work", "tell", "answer"),
    "See what happened": ("status", "results", "logs", "message", "costs", "serve"),
}
START_UP_OBJECTS: Final = 200_000  # allocated before the first garbage collection
SHOWN_AS: Final = {"message": "mail"}
EPILOG: Final = """\
Example:  tessera team
          claude "Add CSV export, and have Codex review it."
          tessera enqueue jobs "Explain the failing test" --to claude
More:     tessera help COMMAND, tessera help --all, tessera --version
"""
# The next step for errors whose messages only describe the fault.
ADVICE: Final = {
    "ledger_damaged": "If a file is missing or damaged, restore only that file from a backup. Restoring its "
    "whole directory would lose newer messages.",
}
REFERENCE: Final = """\
Tasks and records are kept in the store, which is ./tessera.db or the one that the repository was set up with,
unless you set --store or TESSERA_STORE. You can shorten a task id to any unique prefix.

Exit codes: 0 on success; 1 on failure, with "error: CODE: DETAIL" on stderr; 2 on incorrect usage."""


class CommandError(click.ClickException):
    """A `TesseraError` as the command line reports it: code and detail on stderr, exit code 1."""

    def __init__(self, error: TesseraError) -> None:
        lines = [f"{error.code}: {error}", ADVICE.get(error.code)]
        super().__init__("\n".join(filter(None, lines)))

    def show(self, file: Any = None) -> None:
        click.echo(f"error: {self.message}", file=file, err=True)


def _delay_first_collection() -> None:
    """Collect no garbage while modules are imported, which creates many objects and almost no garbage."""
    thresholds = gc.get_threshold()

    def restore(_phase: str, _info: object) -> None:
        gc.callbacks.remove(restore)
        gc.set_threshold(*thresholds)

    gc.set_threshold(START_UP_OBJECTS)
    gc.callbacks.append(restore)


class Commands(Table):
    """The click group behind the `tessera` command, with its short help page and error handling."""

    def main(self, *args: Any, **options: Any) -> Any:
        """Run a command, or respond to a shell's completion request."""
        atexit.register(gc.freeze)  # the final garbage collection would take a tenth of a command's time
        if not args and "args" not in options:  # this process is the command
            _delay_first_collection()
        if "_TESSERA_COMPLETE" in os.environ:
            from click.shell_completion import add_completion_class

            from tessera.cli.common.completion import WholeWords

            add_completion_class(WholeWords)
        return super().main(*args, **options)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the command called `cmd_name`, which may also be `help`."""
        return help_ if cmd_name == "help" else super().get_command(ctx, cmd_name)

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the short help that `tessera --help` shows."""
        self.format_usage(ctx, formatter)
        formatter.write_text(self.help or "")
        formatter.write_paragraph()
        for heading, names in MAIN_COMMANDS.items():
            formatter.write_heading(heading)
            for name in names:
                formatter.write(f"  {SHOWN_AS.get(name, name):9}{self.rows[name][1]}\n")
        formatter.write_paragraph()
        formatter.write(EPILOG)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the options before the command, after replacing the synonyms of `--store`."""
        if any(word.partition("=")[0] in STORE_SYNONYMS for word in args):
            from tessera.cli import store_synonyms

            args = store_synonyms.replaced(ctx, args)
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Clean up the `TESSERA_*` environment variables, warn about typos, and find the command."""
        environment.clean(os.environ)
        if args[:2] != ["wake", "hook"]:  # an agent shows its user whatever a hook prints
            for name, intended in environment.misspelt(os.environ):
                click.echo(f"warning: {name} is not a setting: did you mean {intended}?", err=True)
        line = ctx.meta[TYPED_WORDS] = resolved(ctx, args)
        if line.asks_for_help(ctx) and not ctx.resilient_parsing:
            return (
                "help",
                help_,
                [*line.path, *(line.rest[1:] if isinstance(line.command, click.Group) else ())],
            )
        return super().resolve_command(ctx, [*line.path, *line.rest])

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command. This is the only place that turns store and OS errors into messages."""
        try:
            return super().invoke(ctx)
        except click.UsageError as error:
            from tessera.cli.help_pages import with_examples

            raise with_examples(error) from None
        except TesseraError as error:
            raise CommandError(error) from error
        except OSError as error:
            if error.errno == errno.EPIPE:
                raise  # the reader closed the pipe, and click exits silently
            where = "" if error.filename is None else f" ({error.filename})"
            detail = f"operating system error: {error.strerror or error}{where}"
            raise CommandError(TesseraError(detail)) from error


@click.group(
    cls=Commands,
    headings=COMMANDS,
    context_settings={"max_content_width": 100, "help_option_names": ["-h", "--help"]},
    options_metavar="[--store URL]",
)
@click.option("--store", metavar="URL", help="Where data is kept: a path or URL. Default: ./tessera.db.")
@click.version_option(VERSION, prog_name="tessera")
def main(store: str | None) -> None:
    """Run a team of AI agents: ask one for a change, and get reviewed commits back."""
    if store is not None:
        os.environ["TESSERA_STORE"] = store  # the default of each command's own --store


@click.command("help")
@click.argument("words", metavar="[COMMAND [SUBCOMMAND]]", nargs=-1)
@click.option("--all", "-a", "list_all", is_flag=True, help="List all commands by topic.")
@click.pass_context
def help_(ctx: click.Context, words: tuple[str, ...], list_all: bool) -> None:
    """Show help for a command, or list all commands.

    \b
    Example:
      tessera help tasks list
    """
    from tessera.cli.help_pages import help_page

    ctx = ctx.find_root()
    if list_all and not words:
        formatter = ctx.make_formatter()
        main.format_usage(ctx, formatter)
        main.format_options(ctx, formatter)
        formatter.write_paragraph()
        formatter.write_text(REFERENCE)
        click.echo(formatter.getvalue(), nl=False)
        return
    line = resolved(ctx, words)
    for word in (*line.path, *line.rest):
        if isinstance(ctx.command, click.Group):
            command = ctx.command.get_command(ctx, word)
            if command is None:
                raise click.NoSuchCommand(word, possibilities=ctx.command.list_commands(ctx), ctx=ctx)
            ctx = click.Context(command, ctx, info_name=word, **command.context_settings)
    click.echo(help_page(ctx))


if __name__ == "__main__":
    main(prog_name="tessera")
