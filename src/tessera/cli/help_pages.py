"""A command's help page, with its common options first, and the examples that follow a usage error."""

from __future__ import annotations

import inspect
import re
from typing import Final

import click

_SEARCH: Final = "--queue --state --error --since --count --json"
_RETRY: Final = "--queue --error --dry-run --yes --from-step --message"
# The options that most users need, for each command that has many.
COMMON_OPTIONS: Final = {
    "enqueue": "--file --column --input --to --wait --priority --delay --title --kind",
    "enqueue-batch": "--queue --kind --format --dry-run",
    "work": "--parallel --drain --once --text --worker",
    "results": "--state --output --sheet --csv --json",
    "search": _SEARCH,
    "tasks find": _SEARCH,
    "retry": _RETRY,
    "tasks requeue": _RETRY,
    "tasks cancel": "--queue --state --reason --dry-run --yes",
    "tasks dismiss": "--queue --error --dry-run --yes",
    "tasks edit": "--words --brief --title --priority --to-queue --delay --dry-run",
    "queues define": "--max-attempts --lease-seconds --paused",
    "schedules define": "--cron --every --timezone --queue --brief",
    "mail send": "--message --as --subject --wake",
    "wake attach": "--repo --name --harness --pane",
    "init": "--agent --count --check --model",
    "up": "--dry-run --drain --sequential",
    "land": "--worker --check --into --push",
    "serve": "--host --port --no-public-status --store",
}
# The options of `work` that apply only to coding agents.
AGENT_OPTIONS: Final = {
    "work": "--agent --model --land --live --worktree --resume --repository --config --sandbox --base "
    "--keep-settings --prompt --allow --answer-wait --mode --task-usd --task-tokens --day-usd --day-tokens "
    "--budget --account"
}
EXAMPLES_SHOWN_MAX: Final = 3
_COLUMNS: Final = 80
_EXAMPLE: Final = re.compile(r"^    (\S.*\| )?tessera .*", re.MULTILINE)
_SHELL_WORD: Final = re.compile(r"""(?:-\S+ (?!-))?(?:'[^']*'|"[^"]*"|\S)+""")  # an option keeps its value
_NAME_COLUMNS_MAX: Final = 24  # a longer option gets its own line, instead of narrowing all descriptions


def help_page(ctx: click.Context) -> str:
    """Return the help of the context's command."""
    page = ctx.get_help() if isinstance(ctx.command, click.Group) else _with_sections(ctx)
    return _EXAMPLE.sub(lambda example: _wrapped(example[0]), page)


def examples(command: click.Command) -> list[str]:
    """Return the first examples in a command's help."""
    block = inspect.cleandoc(command.help or "").partition("Example:\n")[2].partition("\n\n")[0]
    return [example.strip() for example in re.split(r"(?<!\\)\n", block) if example][:EXAMPLES_SHOWN_MAX]


def with_examples(error: click.UsageError) -> click.UsageError:
    """Return a usage error without secrets, which ends with examples unless it has advice of its own."""
    from tessera.core.redaction import redact

    message = error.format_message()
    if isinstance(error, click.exceptions.NoArgsIsHelpError) or getattr(error, "param_hint", "") == "'FILE'":
        return error  # a group's help, or a mistake inside a file
    if not isinstance(error, click.BadParameter):
        message = redact(message)  # it may quote a surplus URL or key
    if error.ctx and not error.ctx.parent:
        message += "\n\nList all commands:\n  tessera help --all"
    elif error.ctx and "tessera " not in message:
        message += "\n  ".join(["\n\nExample:", *examples(error.ctx.command)])
    return click.UsageError(message, error.ctx)


def _wrapped(example: str) -> str:
    """Break a long shell command into continued lines, between its words."""
    if len(example) <= _COLUMNS:
        return example
    first, *words = _SHELL_WORD.findall(example)
    lines = [f"    {first}"]
    for word in words:
        if len(f"{lines[-1]} {word} \\") > _COLUMNS:
            lines.append(f"      {word}")
        else:
            lines[-1] += f" {word}"
    return " \\\n".join(lines)


def _with_sections(ctx: click.Context) -> str:
    command = ctx.command
    formatter = ctx.make_formatter()
    command.format_usage(ctx, formatter)
    command.format_help_text(ctx, formatter)
    for heading, options in _sections(ctx).items():
        if rows := [row for option in options if (row := option.get_help_record(ctx))]:
            with formatter.section(heading):
                formatter.write_dl(rows, col_max=_NAME_COLUMNS_MAX)
    command.format_epilog(ctx, formatter)
    return formatter.getvalue().rstrip("\n")


def _sections(ctx: click.Context) -> dict[str, list[click.Option]]:
    name = ctx.command_path.removeprefix(ctx.find_root().command_path).strip()
    options = [param for param in ctx.command.get_params(ctx) if isinstance(param, click.Option)]
    common = _named(options, COMMON_OPTIONS.get(name, "")) or options
    for_agents = _named(options, AGENT_OPTIONS.get(name, ""))
    others = [option for option in options if option not in common + for_agents]
    return {"Options": common, "More options": others, "Options for coding agents": for_agents}


def _named(options: list[click.Option], flags: str) -> list[click.Option]:
    return [option for flag in flags.split() for option in options if flag in option.opts]
