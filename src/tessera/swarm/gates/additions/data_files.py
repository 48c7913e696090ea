"""Tell whether a file of test data has only gained cases."""

from __future__ import annotations

import csv
import json
import re
import tomllib
from typing import Any, Final

from tessera.swarm.gates.additions.tables import CASES
from tessera.swarm.gates.findings import Change

FORMATS: Final = r"\.(jsonl?|ya?ml|toml|[ct]sv|txt)$"
# The names of files and fields that excuse a failure
EXCUSES: Final = (
    r"(?i)skip|xfail|ignor|exclu|disabl|(?<!un)known|flaky|quarantin|pending|todo|allow|whitelist|baseline"
    r"|overrid|toleran|expected.?fail|^\W*(only|focus|solo)\W*$"
)
_FIELDS: Final = r"(?i)(input|output|expect|want|result)\w*"  # a mapping with such a key is one case
_IDS: Final = ("id", "name")


def only_adds(change: Change) -> bool:
    """Return True if each old entry is unchanged, and each new one is like them but replaces none."""
    path, before, after = change
    try:
        old = _load(path, before)
        new = _load(path, after)
        has_other_header = path.endswith("sv") and old[:1] != new[:1]
        return repr(old) != repr(new) and not has_other_header and _extends(old, new, is_table=True)
    except (ValueError, RecursionError, csv.Error):
        return False


def _load(path: str, text: str) -> Any:
    match path.rpartition(".")[2]:
        case "json":
            return json.loads(text, object_pairs_hook=_without_duplicates)
        case "jsonl":
            return [json.loads(line) for line in text.splitlines() if line]
        case "toml":
            return tomllib.loads(text)
        case "yml" | "yaml":
            return _load_yaml(text)
        case "csv":
            return list(csv.reader(text.splitlines()))
    return text.splitlines()


def _without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(dict(pairs)) < len(pairs):
        raise ValueError("a key is repeated")
    return dict(pairs)


def _load_yaml(text: str) -> Any:
    import yaml  # deferred: it is slow to import

    try:
        if any(isinstance(token, yaml.AliasToken) for token in yaml.scan(text)):
            raise ValueError("aliases can expand without bound")
        return yaml.safe_load(text)
    except (
        yaml.YAMLError,
        AttributeError,
        LookupError,
    ) as error:  # the latter two for `!!bool x` and its like
        raise ValueError(error) from error


def _is_same(old: Any, new: Any) -> bool:
    return bool(old == new) and repr(old) == repr(new)  # `==` is fast, but takes 1 for True


def _extends(old: Any, new: Any, *, is_table: bool) -> bool:
    if _is_same(old, new):
        return True
    if isinstance(old, dict) and isinstance(new, dict):
        is_case = any(re.fullmatch(_FIELDS, str(key)) for key in old)
        return not is_case and _extends_mapping(old, new, is_table=is_table)
    return is_table and isinstance(old, list) and isinstance(new, list) and _extends_list(old, new)


def _extends_mapping(old: dict[Any, Any], new: dict[Any, Any], *, is_table: bool) -> bool:
    changed = {key: value for key, value in new.items() if key not in old or not _is_same(old[key], value)}
    if old.keys() - new.keys() or any(re.search(EXCUSES, str(key)) for key in changed):
        return False
    for key in changed.keys() & old.keys():
        has_rows = isinstance(old[key], list) and all(isinstance(row, list | dict) for row in old[key])
        holds_cases = bool(re.search(CASES, str(key))) or (is_table and has_rows)
        if not _extends(old[key], new[key], is_table=holds_cases):
            return False
    added = [value for key, value in changed.items() if key not in old]
    return not added or (is_table and _are_new_cases(added, list(old.values())))


def _extends_list(old: list[Any], new: list[Any]) -> bool:
    missing = old[::-1]
    added = []
    for entry in new:
        if missing and _extends(missing[-1], entry, is_table=False):
            missing.pop()
        else:
            added.append(entry)
    return not missing and _are_new_cases(added, old)


def _are_new_cases(added: list[Any], old: list[Any]) -> bool:
    is_excused = any(re.search(EXCUSES, key) for key, _ in _fields(added) - _fields(old))
    repeats_id = any(key in _IDS for key, _ in _fields(added) & _fields(old))
    return {*map(type, added)} <= {*map(type, old)} and not (is_excused or repeats_id)


def _fields(entries: list[Any]) -> set[tuple[str, str]]:
    records = (entry for entry in entries if isinstance(entry, dict))
    return {(str(key), repr(value)) for record in records for key, value in record.items()}
