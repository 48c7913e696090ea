"""Find the sides of a merge's conflicts that their resolution has discarded whole.

Each conflicting region is judged on its own. A side's *edit* is the words that only it has added or removed
there. The side is discarded if no part of that edit is in the result. Layout, quotes and brackets do not
count, so reformatting discards nothing. Neither does moving the lines, or rewriting both sides in new words.

Why: docs/decisions/evidence.md
"""

from __future__ import annotations

import hashlib
import posixpath
import re
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from enum import StrEnum
from pathlib import Path
from typing import Final, NamedTuple

from tessera.repository.git import trees
from tessera.repository.git.command import Git
from tessera.repository.git.replays import Conflict, Replay

FILE_BYTES_MAX: Final = 2_000_000  # a larger file is judged as a whole, like a binary one
MARKER_CHARS: Final = 41  # unlike any marker that a file may quote
PATCH_OPTIONS: Final = ("--unified=0", "--no-color", "--no-ext-diff", "--no-textconv")
_REGION: Final = re.compile(
    rb"^<{%d} [^\n]*\n(.*?)^\|{%d} [^\n]*\n(.*?)^={%d}\r?\n(.*?)^>{%d} [^\n]*\n" % ((MARKER_CHARS,) * 4),
    re.MULTILINE | re.DOTALL,
)
_TOKEN: Final = re.compile(rb"[\w\x80-\xff]+|[^\w\s\"'`,;(){}\[\]\\]")
_WORD: Final = re.compile(rb"[\w\x80-\xff]")
# Tools write these files again after a conflict, and their manifests show what was decided.
_LOCK_FILE: Final = re.compile(
    r".*[.-]lock(b|file|\.json|\.ya?ml|\.hcl)?|pylock.*\.toml|npm-shrinkwrap\.json|go(\.work)?\.sum"
    r"|Package\.resolved"
)
_REGULAR_FILE: Final = "100"  # the start of its mode
_SUBMODULE: Final = "160000"
Tokens = Counter[bytes]


class Side(StrEnum):
    """One side of a conflict."""

    TARGET = "target"
    OWN = "own"


class Loss(NamedTuple):
    """A discarded side. `lines` are those that only it had changed, and are empty for a whole file."""

    side: Side
    path: str
    lines: frozenset[bytes] = frozenset()


class _Region(NamedTuple):
    target: bytes
    base: bytes
    own: bytes


class _Resolved(NamedTuple):
    """A conflicting region, and the tokens that stand in its place."""

    path: str
    region: _Region
    result: Tokens


def losses(git: Git, merged: Replay, commit: str) -> list[Loss]:
    """Return what `commit` has discarded of the conflicts in `merged`."""
    conflicts = {path: conflict for path, conflict in merged.conflicts.items() if _is_judged(path, conflict)}
    if not conflicts:
        return []
    files = trees.files(git, commit)
    found: list[Loss] = []
    regions: list[_Resolved] = []
    moved = _added_to_other_files(git, merged, commit)
    for path, conflict in conflicts.items():
        entry = files.get(path, "")
        texts = _texts(git, [conflict.target, conflict.base, conflict.own, entry])
        is_kept_against_deletion = bool(entry) and not (conflict.target and conflict.own)
        if texts is None or is_kept_against_deletion:
            found += (Loss(side, path) for side in _discarded_versions(conflict, entry))
        elif not entry:
            regions.append(_Resolved(path, _Region(*texts[:3]), Tokens()))
        else:
            resolved, added = _resolved_regions(git, path, _Region(*texts[:3]), texts[3])
            regions += resolved
            moved += added
    return [*found, *(loss for each in regions for loss in _discarded_edits(each, moved))]


def _is_judged(path: str, conflict: Conflict) -> bool:
    is_rename = sum(map(bool, conflict)) < 2  # its other versions have other names
    is_submodule = any(entry.startswith(_SUBMODULE) for entry in conflict)
    return not (is_rename or is_submodule or _LOCK_FILE.fullmatch(posixpath.basename(path)))


def _discarded_versions(conflict: Conflict, entry: str) -> list[Side]:
    """Judge a file whose lines cannot be combined, such as an image, or one that a side has deleted."""
    sides = {Side.TARGET: conflict.target, Side.OWN: conflict.own}
    if entry in (*conflict, ""):
        return [side for side, version in sides.items() if version != entry]
    return [side for side, version in sides.items() if not version]


def _discarded_edits(resolved: _Resolved, moved: Tokens) -> Iterator[Loss]:
    """Judge a region. `moved` has the tokens that the resolution has added outside all regions."""
    region = resolved.region
    result = resolved.result
    target, base, own = map(_tokens, region)
    sides = []
    if _is_discarded(target, own, base, result, moved):
        sides.append(Side.TARGET)
    if _is_discarded(own, target, base, result, moved):
        sides.append(Side.OWN)
    has_new_words = bool(result.keys() - target.keys() - base.keys() - own.keys())
    if len(sides) == len(Side) and has_new_words:  # a rewrite, which git cannot judge
        return
    for side in sides:
        text = region.target if side is Side.TARGET else region.own
        other = region.own if side is Side.TARGET else region.target
        added = _lines(text) - _lines(region.base) - _lines(other)
        yield Loss(side, resolved.path, frozenset(added or _lines(region.base) - _lines(text)))


def _is_discarded(side: Tokens, other: Tokens, base: Tokens, result: Tokens, moved: Tokens) -> bool:
    """Return True if `side` has an edit that the `other` lacks, and the `result` has none of it."""
    added = _most_telling(side - (base | other), absent_from=base | other)
    removed = _most_telling((base & other) - side, absent_from=side)
    if not (added or removed):
        return False
    if any(result[token] > other[token] for token in added):
        return False
    if added and all(moved[token] for token in added):
        return False
    keeps_removal = any(result[token] < other[token] for token in removed)
    return not keeps_removal or (bool(added) and not result)


def _most_telling(tokens: Tokens, absent_from: Tokens) -> list[bytes]:
    """Return the tokens that are least likely to be in a result by chance: unique ones, and words."""
    unique = [token for token in tokens if token not in absent_from] or list(tokens)
    return list(filter(_WORD.match, unique)) or unique


def _resolved_regions(git: Git, path: str, versions: _Region, text: bytes) -> tuple[list[_Resolved], Tokens]:
    """Return the conflicting regions of a file whose resolution is `text`, and what that adds elsewhere."""
    regions: dict[bytes, _Region] = {}

    def placeholder(match: re.Match[bytes]) -> bytes:
        line = hashlib.sha256(b"%d %s" % (match.start(), match[0])).hexdigest().encode()
        regions[line] = _Region(*match.groups())
        return line + b"\n"

    with tempfile.TemporaryDirectory() as directory:
        options = ("--stdout", "--diff3", f"--marker-size={MARKER_CHARS}")
        paths = _written(directory, versions)
        marked = git.run("merge-file", *options, *paths, exit_codes=range(128))  # the number of conflicts
        paths = _written(directory, [_REGION.sub(placeholder, marked), text])
        patch = git.run("diff", "--no-index", "--text", *PATCH_OPTIONS, "--", *paths, exit_codes=(0, 1))
    resolved: list[_Resolved] = []
    elsewhere = Tokens()
    for removed, added in _hunks(patch):
        context = b"\n".join(line for line in removed if line not in regions)
        result = _tokens(b"\n".join(added)) - _tokens(context)
        replaced = [regions[line] for line in removed if line in regions]
        resolved += (_Resolved(path, region, _share_of(region, replaced, result)) for region in replaced)
        if not replaced:
            elsewhere += result
    return resolved, elsewhere


def _share_of(region: _Region, neighbors: Sequence[_Region], result: Tokens) -> Tokens:
    """Return one region's part of a `result` that replaces several, and the lines between them."""
    if len(neighbors) == 1:
        return result
    return result & (_tokens(region.target) | _tokens(region.base) | _tokens(region.own)) or result


def _added_to_other_files(git: Git, merged: Replay, commit: str) -> Tokens:
    """Return the tokens that `commit` adds to the files that have merged cleanly, and in new files."""
    changed = trees.differences(git, merged.tree, commit)
    added = Tokens()
    for path, entries in changed.items():
        if path not in merged.conflicts and entries[1] and (texts := _texts(git, entries)):
            added += _tokens(texts[1]) - _tokens(texts[0])
    return added


def _texts(git: Git, entries: Sequence[str]) -> list[bytes] | None:
    """Return the contents of files, with b"" for a missing one. Return None unless all are ordinary text."""
    if not all(entry.startswith(_REGULAR_FILE) for entry in entries if entry):
        return None
    ids = [entry.rpartition(" ")[2] for entry in entries]
    present = list(filter(None, ids))
    sizes = git.text("cat-file", "--batch-check=%(objectsize)", stdin="\n".join(present).encode())
    if any(int(size) > FILE_BYTES_MAX for size in sizes.split()):
        return None
    blobs = git.blobs(present)
    texts = [blobs.get(blob, b"") for blob in ids]
    is_binary = any(b"\0" in text or text.startswith(b"version https://git-lfs") for text in texts)
    return None if is_binary else texts


def _written(directory: str, texts: Iterable[bytes]) -> list[str]:
    """Write each text to a file, with a final newline and without carriage returns. Return their paths."""
    paths = []
    for number, text in enumerate(texts):
        path = Path(directory, str(number))
        path.write_bytes(b"".join(line + b"\n" for line in text.splitlines()))
        paths.append(str(path))
    return paths


def _hunks(patch: bytes) -> Iterator[tuple[list[bytes], list[bytes]]]:
    """Yield the removed and the added lines of each hunk in the patch of one file."""
    for hunk in patch.split(b"\n@@ ")[1:]:
        lines = hunk.split(b"\n")[1:]
        removed = [line[1:] for line in lines if line.startswith(b"-")]
        yield removed, [line[1:] for line in lines if line.startswith(b"+")]


def changed_lines(patch: bytes) -> set[bytes]:
    """Return the lines that the patch of one file adds or removes, in the form of `Loss.lines`."""
    return _lines(b"\n".join(line for removed, added in _hunks(patch) for line in (*removed, *added)))


def _tokens(text: bytes) -> Tokens:
    return Counter(_TOKEN.findall(text))


def _lines(text: bytes) -> set[bytes]:
    return {line.strip() for line in text.splitlines() if _TOKEN.search(line)}
