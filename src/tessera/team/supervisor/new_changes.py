"""Prepare a change that a lead delegates: choose its branch, and find the files that its agent will lack."""

from __future__ import annotations

import hashlib
import os
import re
import unicodedata
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from tessera.api.untrusted import quote
from tessera.changes.calls import Change
from tessera.changes.git_history import reflog
from tessera.changes.git_history.reader import Reader
from tessera.core.errors import InvalidRequest
from tessera.landing import uncommitted
from tessera.landing.uncommitted import printable
from tessera.repository.config import FILE, Landing, Workspace
from tessera.repository.git.checkout import BRANCH_PREFIXES, HEADS, TAKE_OVER_PREFIX, Checkout
from tessera.repository.git.checkout_files import flush
from tessera.repository.git.command import GitError
from tessera.repository.workspace import included_files
from tessera.team.started.records import Place

BRANCH_WORDS_MAX: Final = 5
BRANCH_CHARS_MAX: Final = 40
_ANOTHER: Final = "Choose another name."
_QUOTED: Final = re.compile(r"""[`"]([^`"\n\0]{1,255})[`"]""")
# A word counts only if it looks like a path, because "build" or "data" is usually just a word.
_WORD: Final = re.compile(r"""[^\s`"'()\[\]<>,;:#@\0]+""")


def describe_change(
    checkout: Checkout, directory: Path, landing: Landing, text: str, place: Place, ignored: Sequence[str]
) -> Change:
    """Return the options of the change `text` for a lead in `directory` of `checkout`.

    Create its branch, if it needs one. Raise `InvalidRequest` if it cannot land in `place`, or would lack
    edits that it names. `ignored` is as in `snapshots.take`.
    """
    current = checkout.branch_or_none() or ""
    if place.branch and not place.is_follow_up:
        _require_valid_branch(checkout, place.branch)
    edited = [] if place.uncommitted else _edited(checkout, "normal")
    if place.uncommitted is None:
        has_directory = any(name.endswith("/") for name in edited)
        _require_named_edits(_edited(checkout, "all") if has_directory else edited, checkout, directory, text)
    target, base = _target(checkout, current, landing, text, place)
    lacks_edits = not place.uncommitted and (base or target == current)
    return Change(
        target,
        subdirectory=uncommitted.printable(os.path.relpath(directory, checkout.root)),
        missing=uncommitted.abridged(edited) if lacks_edits else (),
        last_rename=reflog.last_rename_time(Reader(checkout.git_dir), target),
        ignored=uncommitted.abridged(list(ignored)),
        base=base,
        is_uncommitted=bool(place.uncommitted),
    )


def _target(checkout: Checkout, current: str, landing: Landing, text: str, place: Place) -> tuple[str, str]:
    """Return the branch of a change, and also its base if Tessera has created it."""
    origin = reflog.origin_of(Reader(checkout.git_dir), place.branch or current or "HEAD")
    if origin and not place.uncommitted:
        return place.branch or current, origin.base
    if place.branch and place.is_follow_up:
        return place.branch, ""
    wants_own = place.branch != current if place.branch else place.needs_branch or landing.branch_per_change
    if wants_own and not place.uncommitted:
        head = checkout.commit_of("HEAD")
        name = place.branch or _branch_name_for(text, head, place.request)
        return name, _ensure_branch(checkout, name, place.base or current or head)
    target = checkout.current_branch()
    if landing.into not in (None, target):
        raise InvalidRequest(
            f"{target} is checked out, but {FILE} lets changes land only in {landing.into}. The user can"
            " switch to that branch, or remove `into` and run `tessera team`"
        )
    if _is_reserved_branch(target.rpartition("/")[0]):
        raise InvalidRequest(f"{target} is an agent's branch. The user must switch to one of their own")
    return target, ""


def _edited(checkout: Checkout, untracked: str) -> list[str]:
    entries = uncommitted.changed_files(checkout, untracked)
    return list(dict.fromkeys(uncommitted.printable(each[1]) for each in entries if each != ("??", FILE)))


def _require_named_edits(edited: list[str], checkout: Checkout, directory: Path, text: str) -> None:
    if named := _named_among(edited, text, directory, checkout.root):
        names = quote("\n".join(uncommitted.abridged(named)))
        raise InvalidRequest(
            f"the text names files with uncommitted changes, which the agent would lack:\n{names}",
            next="Call again with uncommitted true to continue them, or false to start from the last commit.",
        )


def _branch_name_for(text: str, *others: str) -> str:
    """Return a name such as `add-csv-export-3f2a91`, which is the same only for the same request."""
    title = (
        unicodedata.normalize("NFKD", text.strip().partition("\n")[0])
        .encode("ascii", "ignore")
        .decode()
        .lower()
    )
    words = "-".join(re.findall(r"[a-z0-9]+", title)[:BRANCH_WORDS_MAX])[:BRANCH_CHARS_MAX].rstrip("-")
    return f"{words or 'change'}-{hashlib.sha256(ascii((text, others)).encode()).hexdigest()[:6]}"


def _is_reserved_branch(name: str) -> bool:
    """Return True if Tessera uses a branch's name for agents' attempts, which it deletes."""
    return f"{name}/".startswith((*BRANCH_PREFIXES, TAKE_OVER_PREFIX))


def _require_valid_branch(checkout: Checkout, name: str) -> None:
    """Raise `InvalidRequest` unless a change's branch may be called `name`."""
    is_special = name in ("HEAD", "@") or name.startswith(("-", "refs/")) or not name.isprintable()
    if is_special or _is_reserved_branch(name) or not checkout.git.succeeds("check-ref-format", HEADS + name):
        raise InvalidRequest(f"branch: {name!r} cannot be the name of a branch", next=_ANOTHER)


def _ensure_branch(checkout: Checkout, name: str, base: str) -> str:
    """Create the branch `name` from `base`, unless Tessera has created it before. Return its own base.

    Raise `InvalidRequest` if another branch has that name.
    """
    git = checkout.git
    ref = HEADS + name
    if origin := reflog.origin_of(Reader(checkout.git_dir), name):
        return origin.base
    if taken := [each for each in git.refs(ref, f"refs/remotes/*/{name}") if each.endswith(f"/{name}")]:
        raise InvalidRequest(
            f"branch: {taken[0].split('/', 2)[2]} exists, and Tessera has not created it",
            next=f"{_ANOTHER} To commit to that branch, the user must check it out.",
        )
    try:
        reason = reflog.CREATED_FROM + base
        git.run("update-ref", "--create-reflog", "-m", reason, ref, checkout.commit_of(base), "")
    except GitError as error:
        raise InvalidRequest(f"branch: git cannot create {name}: {error}", next=_ANOTHER) from None
    files = [checkout.common_dir / directory / ref for directory in ("", "logs")]
    flush([*files, *(file.parent for file in files)])
    return base


def ignored_files_in(checkout: Checkout, directory: Path, text: str, settings: Workspace) -> list[str]:
    """Return the paths in `text` that git ignores, except those that `settings` copy or install.

    A path may be relative to the lead's `directory` or to its checkout.
    """
    paths = _paths_in(text, directory, checkout.root)
    existing = sorted(
        str(path.relative_to(checkout.root))
        for path in paths
        if checkout.root in path.parents and os.path.lexists(path) and path.parent.resolve() == path.parent
    )
    # One at a time, because git refuses a list that has a path inside a submodule.
    ignored = [name for name in existing if checkout.git.succeeds("check-ignore", "--quiet", f"./{name}")]
    copied = included_files.select(checkout, settings) if ignored else {}
    return [
        printable(name)
        for name in ignored
        if not included_files.is_installed(name, settings)
        and not any(f"{each}/".startswith(f"{name}/") for each in copied)
    ]


def _named_among(files: Iterable[str], text: str, directory: Path, root: Path) -> list[str]:
    """Return the `files` of the checkout `root` that `text` names, by their paths or by the ends of those."""
    paths = _paths_in(text, directory, root)
    endings = tuple(f"/{name}" for name in _names_in(text))
    return [name for name in files if root / name in paths or f"/{name}".endswith(endings)]


def _names_in(text: str) -> set[str]:
    words = (word.rstrip(".!?*").lstrip("*") for word in _WORD.findall(text))
    return {*_QUOTED.findall(text), *(word for word in words if "/" in word or "." in word)}


def _paths_in(text: str, *starts: Path) -> set[Path]:
    return {Path(os.path.normpath(start / name)) for name in _names_in(text) for start in starts}
