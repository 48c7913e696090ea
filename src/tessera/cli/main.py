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

from tessera.cli.command_table import STORE_SYNONYMS, TYPED_WORDS, Headings, Table, resolved, write_headings
from tessera.cli.common import environment
from tessera.core.errors import TesseraError
from tessera.core.names import VERSION

EVERYDAY: Final[Headings] = {
    "Lead a team of coding agents": {
        "team": ("team.command", "Set up this repository, so that your agent can lead others."),
        "demo": ("workers.demo", "Watch simulated agents work on a sample repository."),
        "review": ("review", "Review agents' branches: approve, reject or request changes."),
        "try": ("workers.steering", "Prepare a directory in which you can run a task's change."),
        "open": ("workers.up", "Attach to a running agent, or reopen a task's conversation."),
        "take-over": ("workers.steering", "Stop a task's agent, and finish its branch yourself."),
        "undo": ("team.undo", "Take a change out of your uncommitted files."),
        "mail": ("message:message", "Read what agents told each other, and send them mail."),
        "down": ("workers.up", "Stop this repository's agents."),
    },
    "Have coding agents work through a list": {
        "init": ("team.init", "Write `swarm.toml`, which configures the agents."),
        "plan": ("workers.plan", "Have an agent break a goal down into a list of tasks."),
        "up": ("workers.up", "Start the agents, and keep them running."),
    },
    "Run tasks": {
        "enqueue": ("tasks.enqueue", "Add a task, or a file of tasks. --to chooses the agent."),
        "work": ("workers.work", "Run a command or Python app for each task."),
        "results": ("tasks.results", "List or export the results of a queue."),
        "tasks": ("tasks.commands", "List, show, edit and cancel tasks."),
        "answer": ("tasks.replies", "Answer a task's question, approval or review."),
        "tell": ("tasks.replies", "Correct or add to a task that is under way."),
        "retry": ("tasks.bulk:requeue_many", "Run failed or finished tasks again."),
        "cancel": ("tasks.commands", "Cancel a task and its unfinished child tasks."),
    },
    "See what happened": {
        "status": ("monitoring.status", "Show what needs attention or is running."),
        "top": ("monitoring.status", "Watch workers, queues and failures live."),
        "logs": ("tasks.logs", "Show a task's attempts, errors and result."),
        "failures": ("tasks.search", "Show why tasks failed, grouped by error."),
        "search": ("tasks.search:find", "Search tasks, results, records and files."),
        "costs": ("monitoring.commands", "Show LLM costs by queue, model and day."),
        "alerts": ("monitoring.alerts", "Get notified of questions, failures and stalled queues."),
    },
    "Control when and how tasks run": {
        "queues": ("queues.commands", "Create, list, pause and resume queues."),
        "schedules": ("queues.schedules", "Schedule recurring tasks by cron or interval."),
        "limits": ("queues.limits", "Set concurrency limits, rate limits and budgets."),
        "instructions": ("handover", "Set instructions for the workers of a queue."),
    },
    "Inspect Python pipelines": {
        "steps": ("tasks.steps", "Show the inputs, outputs and costs of a task's steps."),
        "stream": ("tasks.steps", "Print what a task's steps emit, as it arrives."),
        "replay": ("workers.replay", "Check unfinished tasks against new code."),
        "rollback": ("queues.rollback", "Let older code set its limits and schedules again."),
    },
    "Share data between tasks": {
        "records": ("data.records", "Store versioned JSON documents by key."),
        "objects": ("data.files", "Store versioned files by name."),
        "feeds": ("data.feeds", "Append JSON documents to named streams and follow them."),
        "reflex": ("data.search", "Save solutions to known problems, for agents to look up."),
    },
    "Use a browser or several machines": {
        "serve": ("service", "Start the web UI and the HTTP API, and print a sign-in link."),
        "sign-in": ("access", "Print a link that signs you in to the web UI."),
        "keys": ("access", "Issue, list and revoke API keys."),
    },
    "Maintain the store": {
        "doctor": ("maintenance.commands", "Diagnose problems, and list the upgrade steps that apply."),
        "backup": ("maintenance.commands", "Back up the store (but not mail) while it is in use."),
        "restore": ("maintenance.commands", "Restore a store from a backup."),
        "export": ("maintenance.transfer", "Export the store or some of its queues as JSON Lines."),
        "import": ("maintenance.transfer", "Import a file written by `export`."),
        "retention": ("maintenance.retention", "Set how long data is kept, and delete old data."),
        "verify": ("maintenance.commands", "Verify the integrity of stored data or signed git commits."),
    },
}
# A command's summary or heading names the everyday command that most people want, if there is one.
LOW_LEVEL: Final[Headings] = {
    "Tasks and queues": {
        "enqueue-batch": ("tasks.batches", "Add a file of tasks for several queues. See `enqueue`."),
        "requeue": ("tasks.commands", "Retry one failed task, and print the new id. See `retry`."),
        "rerun": ("tasks.steps", "Run a copy of a task, optionally from a step. See `retry`."),
        "redo": ("workers.steering", "Give a finished coding task back to its agent. See `retry`."),
        "resume": ("leases", "Give a waiting task the input it asked for. See `answer`."),
        "questions": ("handover", "Ask or list questions; revoke permissions. See `answer`."),
        "accept": ("review", "Accept a coding task that changed nothing. See `answer`."),
        "notes": ("handover", "Add and read notes on tasks and queues. See `tell`."),
        "pause": ("queues.commands:pause", "Pause a queue. See `queues pause`."),
        "unpause": ("queues.commands:resume", "Resume a paused queue. See `queues resume`."),
    },
    "Detailed reports": {
        "counts": ("monitoring.commands", "Count each queue's tasks by state. See `status`."),
        "workers": ("monitoring.commands", "Show busy and unresponsive workers. See `status`."),
        "stats": ("monitoring.statistics", "Show run times and failure rates. See `status`."),
        "health": ("monitoring.commands", "Check the database, for scripts and probes. See `doctor`."),
        "events": ("monitoring.commands", "Read or follow the event log of all tasks. See `logs`."),
        "jobs": ("jobs", "Record and list a task's LLM calls. See `costs`."),
    },
    "Write your own worker (`work` does this for you)": {
        "guide": ("guide", "Print a one-page guide to working on tasks, for agents."),
        "claim": ("leases", "Take the next task and lease (reserve) it for a while."),
        "heartbeat": ("leases", "Extend a task's lease and report progress."),
        "read-lease": ("leases", "Read a claimed task's input in chunks, if it is large."),
        "submit": ("leases", "Submit a task's result."),
        "release": ("leases", "Return a task to its queue without counting a failure."),
        "park": ("leases", "Suspend a task until someone answers its question."),
        "split": ("leases", "Split a task into up to 100 child tasks."),
        "fan-out": ("leases", "Like `split`, but for up to 10,000 child tasks."),
        "heartbeat-batch": ("tasks.batches", "Like `heartbeat`, but for up to 100 tasks."),
        "submit-batch": ("tasks.batches", "Like `submit`, but for up to 100 tasks."),
    },
    "Connect agents yourself (`team` and `up` do this for you)": {
        "mcp": ("mcp.commands", "Give an agent MCP tools to claim, submit or delegate tasks."),
        "wake": ("wake", "Wake idle agents when they have work or mail."),
        "land": ("workers.land", "Test and merge the branches that agents have finished."),
    },
    "Files and documents": {
        "buckets": ("data.files", "Create and list the buckets that hold files. See `objects`."),
        "blobs": ("data.files", "Store and fetch files by their hash. See `objects`."),
        "documents": ("data.search", "Search and read only records and files. See `search`."),
    },
    "Auditing and integration": {
        "lite": ("lite", "Assign tasks so that outsiders can verify who got each."),
        "signing-key": ("maintenance.provenance", "Print the public key that `verify` checks merges with."),
        "key-approvals": ("access", "Approve an API key that may publish or deploy. See `keys`."),
        "openapi": ("service", "Print the OpenAPI description of the HTTP API."),
    },
    "Rare operations on the store (start with `doctor`)": {
        "upgrade-store": ("maintenance.commands", "Upgrade the store's tables to this version."),
        "migrate-store": (
            "maintenance.transfer",
            "Move a store between SQLite, PostgreSQL and Cloudflare D1.",
        ),
        "reap": ("monitoring.commands", "Recover tasks whose leases expired, and apply timeouts."),
        "purge": ("maintenance.commands", "Clear the remains of deleted data in a SQLite file."),
        "new-epoch": ("maintenance.commands", "Invalidate all leases. Run this after pg_restore or similar."),
    },
}
COMMANDS: Final[Headings] = EVERYDAY | LOW_LEVEL
# The title, introduction and commands of each part of `tessera help --all`.
PARTS: Final = (
    (
        "Everyday commands",
        "If you are new to Tessera, start with `team`, or with `enqueue` and `work`.",
        EVERYDAY,
    ),
    (
        "Low-level commands",
        'These are for scripts and special cases. "See" names the command that most people want instead.',
        LOW_LEVEL,
    ),
)
# The commands that `tessera --help` lists. It must fit a terminal of 80 by 24.
MAIN_COMMANDS: Final = {
    "Start here": ("team", "demo"),
    "Hand out work from a shell": ("enqueue", "work", "tell", "answer"),
    "See what happened": ("status", "results", "logs", "mail", "costs", "serve"),
}
START_UP_OBJECTS: Final = 200_000  # allocated before the first garbage collection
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
                formatter.write(f"  {name:9}{self.rows[name][1]}\n")
        formatter.write_paragraph()
        formatter.write(EPILOG)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the list of `tessera help --all`, with the low-level commands apart."""
        for title, introduction, headings in PARTS:
            formatter.write(f"\n{title}\n{'=' * len(title)}\n")
            formatter.write_text(introduction)
            write_headings(headings, formatter)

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
@click.option("--all", "-a", "list_all", is_flag=True, help="List all commands by purpose.")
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
