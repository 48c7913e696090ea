"""Describe a lead's checkout for a change: where it lands, and the files that it lacks."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from tessera.api.briefing.untrusted import quote
from tessera.changes.calls import Change
from tessera.changes.git_history import own_branches, renames
from tessera.changes.git_history.reader import Reader
from tessera.core.errors import InvalidRequest
from tessera.landing.uncommitted import snapshots
from tessera.repository.config import FILE, Landing
from tessera.repository.git.checkout import Checkout
from tessera.team.on_demand import named_files, new_branches
from tessera.team.started.records import Place


def describe(
    checkout: Checkout, directory: Path, landing: Landing, text: str, place: Place, ignored: Sequence[str]
) -> Change:
    """Return the options of the change `text` for a lead in `directory` of `checkout`.

    Create its branch, if it needs one. Raise `InvalidRequest` if it cannot land in `place`, or would lack
    edits that it names. `ignored` is as in `snapshots.take`.
    """
    current = checkout.branch_or_none() or ""
    if place.branch and not place.is_follow_up:
        new_branches._require_valid_branch(checkout, place.branch)
    edited = [] if place.uncommitted else _edited(checkout, "normal")
    if place.uncommitted is None:
        has_directory = any(name.endswith("/") for name in edited)
        _require_named_edits(_edited(checkout, "all") if has_directory else edited, checkout, directory, text)
    target, base = _target(checkout, current, landing, text, place)
    lacks_edits = not place.uncommitted and (base or target == current)
    return Change(
        target,
        subdirectory=snapshots.printable(os.path.relpath(directory, checkout.root)),
        missing=snapshots.abridged(edited) if lacks_edits else (),
        last_rename=renames.last_time(Reader(checkout.git_dir), target),
        ignored=snapshots.abridged(list(ignored)),
        base=base,
        is_uncommitted=bool(place.uncommitted),
    )


def _target(checkout: Checkout, current: str, landing: Landing, text: str, place: Place) -> tuple[str, str]:
    """Return the branch of a change, and also its base if Tessera has created it."""
    origin = own_branches.origin_of(Reader(checkout.git_dir), place.branch or current or "HEAD")
    if origin and not place.uncommitted:
        return place.branch or current, origin.base
    if place.branch and place.is_follow_up:
        return place.branch, ""
    wants_own = place.branch != current if place.branch else place.needs_branch or landing.branch_per_change
    if wants_own and not place.uncommitted:
        head = checkout.commit_of("HEAD")
        name = place.branch or new_branches._branch_name_for(text, head, place.request)
        return name, new_branches._ensure_branch(checkout, name, place.base or current or head)
    target = checkout.current_branch()
    if landing.into not in (None, target):
        raise InvalidRequest(
            f"{target} is checked out, but {FILE} lets changes land only in {landing.into}. The user can"
            " switch to that branch, or remove `into` and run `tessera team`"
        )
    if new_branches._is_reserved_branch(target.rpartition("/")[0]):
        raise InvalidRequest(f"{target} is an agent's branch. The user must switch to one of their own")
    return target, ""


def _edited(checkout: Checkout, untracked: str) -> list[str]:
    entries = snapshots.uncommitted(checkout, untracked)
    return list(dict.fromkeys(snapshots.printable(each[1]) for each in entries if each != ("??", FILE)))


def _require_named_edits(edited: list[str], checkout: Checkout, directory: Path, text: str) -> None:
    if named := named_files._named_among(edited, text, directory, checkout.root):
        names = quote("\n".join(snapshots.abridged(named)))
        raise InvalidRequest(
            f"the text names files with uncommitted changes, which the agent would lack:\n{names}",
            next="Call again with uncommitted true to continue them, or false to start from the last commit.",
        )
