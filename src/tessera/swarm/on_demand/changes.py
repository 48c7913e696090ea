"""Describe a lead's checkout for a change: the branch in which it lands, and the files that it lacks."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from tessera.core.errors import InvalidRequest
from tessera.features.user_tasks.calls import Call, Change
from tessera.library.git_history import renames
from tessera.library.git_history.reader import Reader
from tessera.swarm.config import FILE, Landing
from tessera.swarm.git.checkout import BRANCH_PREFIXES, TAKE_OVER_PREFIX, Checkout
from tessera.swarm.on_demand import snapshots


def describe(directory: Path, landing: Landing, ignored: Sequence[str] = ()) -> Call:
    """Return the options of a change for the checkout that contains `directory`.

    Raise `InvalidRequest` if no change may land in its branch. `ignored` is as in `snapshots.take`.
    """
    checkout = Checkout(directory)
    target = checkout.current_branch()
    if landing.into not in (None, target):
        raise InvalidRequest(
            f"{target} is checked out, but {FILE} lets changes land only in {landing.into}. The user can"
            " switch to that branch, or remove `into` and run `tessera team`"
        )
    if target.startswith((*BRANCH_PREFIXES, TAKE_OVER_PREFIX)):
        raise InvalidRequest(f"{target} is an agent's branch. The user must switch to one of their own")
    entries = snapshots.uncommitted(checkout, untracked="normal")
    paths = [path for status, path in entries if (status, path) != ("??", FILE)]
    missing = snapshots.abridged(list(map(snapshots.printable, dict.fromkeys(paths))))
    subdirectory = snapshots.printable(os.path.relpath(directory, checkout.root))
    last_rename = renames.last_time(Reader(checkout.git_dir), target)
    change = Change(
        target,
        subdirectory=subdirectory,
        missing=missing,
        last_rename=last_rename,
        ignored=snapshots.abridged(list(ignored)),
    )
    return Call(change=change)
