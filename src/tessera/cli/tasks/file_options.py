"""The options that say how to read a file of tasks, for `enqueue --file` and `enqueue-batch`."""

from __future__ import annotations

import codecs
import re
from typing import Any, Final, NamedTuple

import click

from tessera.cli.common import options

TASK_FILES: Final = (".csv", ".tsv", ".xlsx", ".json", ".jsonl", ".ndjson", ".md", ".txt")  # only for hints
_ROW_CHOICE: Final = click.Choice(["skip", "include"])
_HEADER_ROW_MAX: Final = 100  # a table looks ahead this far
_RUN: Final = re.compile("(t_[0-9a-f]{1,64})(?::([0-9]{1,15}))?", re.ASCII)


class Reading(NamedTuple):
    """The values of `file_options`, and of `--column`, which only `enqueue` has."""

    format: str | None = None
    encoding: str | None = None
    worksheet: str | None = None
    dry_run: bool = False
    raw: bool = False
    mark: tuple[str, int] | None = None  # --continue
    words: str | None = None  # --column
    header_row: int | None = None
    hidden_rows: str | None = None
    summary_rows: str | None = None

    @classmethod
    def taken_from(cls, params: dict[str, Any]) -> Reading:
        """Remove these options from a command's parameters, and return them."""
        return cls(*(params.pop(name, None) for name in cls._fields))


class Mark(click.ParamType[tuple[str, int]]):
    """The value of `--continue`, which says where to resume an interrupted run.

    The format is `PREFIX:COUNT`. Generated task ids start with `PREFIX`, and `COUNT` tasks are already
    stored.
    """

    name = "mark"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[str, int]:
        """Parse the value of `--continue` into a task id prefix and the number of tasks already stored."""
        match = _RUN.fullmatch(str(value))
        if match is None:
            self.fail(f"{value!r} is not a mark printed by an interrupted run", param, ctx)
        return match[1], int(match[2] or 0)


def _known_encoding(_ctx: click.Context, _param: click.Parameter, name: str | None) -> str | None:
    try:
        return name and codecs.lookup(name).name
    except LookupError as error:
        message = f"unknown encoding {name!r}: --encoding takes names such as utf-8, cp1252 or latin-1"
        raise click.BadParameter(message) from error


source_options = options.combined(
    click.option(
        "--encoding",
        metavar="NAME",
        callback=_known_encoding,
        help="The file's encoding, such as cp1252. Default: UTF-8, or that of its byte order mark.",
    ),
    click.option("--worksheet", metavar="NAME", help="The worksheet to read, if an .xlsx file has several."),
    click.option(
        "--header-row",
        type=click.IntRange(1, _HEADER_ROW_MAX),
        metavar="N",
        help="The row that names a sheet's columns. Default: detected.",
    ),
)
file_options = options.combined(
    click.option(
        "--format",
        metavar="NAME",
        help="`records` for a task per row or object, `sheet` to also match rows with their answers, `lines` "
        "for a task per line, or a plan format such as checklist or jira. Default: detected.",
    ),
    source_options,
    click.option(
        "--hidden-rows",
        type=_ROW_CHOICE,
        help="Needed if a worksheet has rows that are hidden or filtered out.",
    ),
    click.option("--summary-rows", type=_ROW_CHOICE, help="Needed if a row looks like totals or units."),
    click.option("--dry-run", is_flag=True, help="Print the file's tasks without storing them."),
    click.option(
        "--raw", is_flag=True, help="Read CSV that `tessera results --raw` wrote: keep every apostrophe."
    ),
    click.option(
        "--continue",
        "mark",
        type=Mark(),
        metavar="MARK",
        help="Resume an interrupted run from the mark that it printed.",
    ),
)
