"""Generate the reference pages on `swarm.toml` and on environment variables.

A setting's meaning is its entry under `Attributes:` in the docstring of its class. A final sentence of the
form "Default: …." replaces the field's default, which is often just None.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from msgspec import NODEFAULT, Struct
from msgspec import inspect as types

from generators.docstrings import parse
from generators.writing import NOTE, table
from tessera.cli.common import environment
from tessera.core.settings import LogSettings, Settings
from tessera.repository.config import TeamConfig

_GUIDES = {
    "agents": "[Team settings](../guides/team-settings.md)",
    "workspace": "[Worktrees](../guides/team-settings.md#prepare-the-worktrees)",
    "landing": "[Merge queue](../guides/merge-queue.md)",
    "sandbox": "[Security](../explanations/security.md)",
    "review": "[Review](../guides/merge-queue.md#require-a-code-review)",
    "forge": "[Pull requests](../guides/pull-requests.md)",
    "provenance": "[Provenance](provenance.md)",
    "budgets": "[Team settings](../guides/team-settings.md)",
}
_SCALARS = {
    types.StrType: "string",
    types.BoolType: "boolean",
    types.IntType: "integer",
    types.FloatType: "number",
}


def swarm_toml() -> str:
    """Return the page that lists every section and setting of `swarm.toml`."""
    lines = [
        "# swarm.toml",
        NOTE,
        "Every setting of the file that configures [agents on a repository](../guides/team-settings.md).",
        "`tessera init` creates the file, and changes take effect at the next `tessera up`. An unknown",
        "setting is an error. Only `[[agents]]` is required.",
        "",
        "## Top level",
        "",
    ]
    return "\n".join([*lines, *_section(TeamConfig, "")])


def environment_variables() -> str:
    """Return the page that lists every `TESSERA_*` variable."""
    store, *service = _variable_rows(Settings)
    service.append(("`TESSERA_PUBLIC_STATUS`", "`on` or `off`", "`on`", environment.PUBLIC_STATUS))
    headers = ("Variable", "Type", "Default", "Meaning")
    cache = {"CACHE_NAME": "The directory of the cache `NAME` that is declared under `[workspace]`."}
    sections = {
        "Stores and keys": (
            "Commands read these to open a store.",
            _plain({"STORE": f"{store[3]} Default: {store[2]}.", **environment.STORE_ACCESS}),
        ),
        "The service": (
            "[`tessera serve`](../guides/service.md) reads these. Separate the items of a list with commas.",
            table(headers, service),
        ),
        "Set for a task's command": (
            "[`tessera work`](../guides/workers.md) sets these and `TESSERA_STORE` for each command.",
            _plain(environment.FOR_TASKS),
        ),
        "Set in a worktree": (
            "A team sets these for the commands that run in a [worktree](../guides/team-settings.md).",
            _plain(environment.FOR_WORKTREES | cache),
        ),
        "Messages": (
            "[`tessera mail`](mail.md) reads these.",
            _plain(environment.MESSAGES),
        ),
        "Wakes": ("These configure the [wake service](wakes.md).", _plain(environment.WAKE)),
        "Lite claims": (
            "These configure the log that orders [lite claims](lite-claims.md).",
            table(headers, _variable_rows(LogSettings)),
        ),
        "Testing": (
            "[`tessera.testing.die_at`](python.md#tesseratestingdie_at) sets this.",
            _plain(environment.TESTING),
        ),
    }
    lines = [
        "# Environment variables",
        NOTE,
        "Every `TESSERA_*` variable that Tessera reads, or sets for your commands. A command-line option",
        "takes precedence over its variable. Commands strip quotes and whitespace around a value, and warn",
        "about a name that looks misspelled.",
        "",
    ]
    for title, (introduction, rows) in sections.items():
        lines += [f"## {title}", "", introduction, "", rows, ""]
    return "\n".join(lines)


def described_fields(model: type[Struct]) -> Iterator[tuple[types.Field, str]]:
    """Yield each field of a class of settings with its description.

    Raises:
        ValueError: A field has no description, or a description has no field.
    """
    info = types.type_info(model)
    assert isinstance(info, types.StructType)
    texts = parse(model).args
    if unmatched := texts.keys() ^ {field.name for field in info.fields}:
        names = ", ".join(sorted(unmatched))
        raise ValueError(f"{model.__name__}: the fields and the docstring's `Attributes:` differ in: {names}")
    return ((field, texts[field.name]) for field in info.fields)


def _section(model: type[Struct], path: str) -> list[str]:
    """Return the table of a section's settings, followed by its subsections."""
    rows: list[tuple[str, ...]] = []
    subsections = []
    for field, text in described_fields(model):
        if nested := _nested(field.type):
            inner, form = nested
            name = f"{path}.{field.name}".lstrip(".")
            header = form.format(name)
            summary = re.sub(r"^\w+ `.*?` \w+: (.)", lambda match: match[1].upper(), parse(inner).text)
            guide = f" See {_GUIDES[name]}." if name in _GUIDES else ""
            subsections += [f"{'###' if path else '##'} `{header}`", "", summary + guide, ""]
            subsections += _section(inner, name)
            anchor = re.sub(r"\W", "", header.lower())
            rows.append((f"[`{header}`](#{anchor})", "section", "", text))
        else:
            rows.append((f"`{field.name}`", *_cells(field, text, quote='"')))
    return [table(("Setting", "Type", "Default", "Meaning"), rows), "", *subsections]


def _nested(kind: types.Type) -> tuple[type[Struct], str] | None:
    """If a field is a section, return its class and the format of its TOML header."""
    match kind:
        case types.StructType(cls=model) | types.UnionType(types=(types.StructType(cls=model), _)):
            return model, "[{}]"
        case types.VarTupleType(item_type=types.StructType(cls=model)):
            return model, "[[{}]]"
        case types.DictType(value_type=types.StructType(cls=model)):
            return model, "[{}.QUEUE]"
    return None


def _variable_rows(model: type[Struct]) -> list[tuple[str, ...]]:
    return [
        (f"`{environment.PREFIX}{field.name.upper()}`", *_cells(field, text, quote=""))
        for field, text in described_fields(model)
    ]


def _plain(variables: Mapping[str, str]) -> str:
    rows: list[tuple[str, ...]] = [
        (f"`{environment.PREFIX}{name}`", text) for name, text in variables.items()
    ]
    return table(("Variable", "Meaning"), rows)


def _cells(field: types.Field, text: str, quote: str) -> tuple[str, str, str]:
    """Return a setting's type, default and meaning. `quote` surrounds string values."""
    meaning, _, default = text.partition(" Default: ")
    if field.required:
        default = "required"
    return _type(field.type, quote), default.removesuffix(".") or _value(field.default, quote), meaning


def _value(value: Any, quote: str) -> str:
    if value in (None, NODEFAULT, (), ""):  # an optional field without a default has a factory, such as dict
        return "none"
    if isinstance(value, str):
        return f"`{quote}{value}{quote}`"
    return f"`{value:g}`" if isinstance(value, float) else f"`{json.dumps(value)}`"


def _type(kind: types.Type, quote: str) -> str:
    match kind:
        case types.UnionType():
            present = [member for member in kind.types if not isinstance(member, types.NoneType)]
            return ", or ".join(_type(member, quote) for member in present)
        case types.LiteralType():
            *others, last = (_value(value, quote) for value in kind.values)
            return f"{', '.join(others)} or {last}"
        case types.VarTupleType(item_type=types.StrType()):
            return "list of strings"
        case types.VarTupleType():
            return f"list of {_type(kind.item_type, quote)}"
        case types.DictType(value_type=types.StrType()):
            return "table of strings"
        case types.IntType() | types.FloatType():
            return _SCALARS[type(kind)] + _range(kind)
        case types.StrType(min_length=int(shortest)) if shortest > 1:
            return f"string of at least {shortest} characters"
    return _SCALARS[type(kind)]


def _range(kind: types.IntType | types.FloatType) -> str:
    if kind.gt is not None:
        return f" above {kind.gt:,}" + (f", up to {kind.le:,}" if kind.le is not None else "")
    if kind.ge is None:
        return ""
    return f", {kind.ge:,} or more" if kind.le is None else f", {kind.ge:,} to {kind.le:,}"
