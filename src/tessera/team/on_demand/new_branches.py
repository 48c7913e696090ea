"""Name and create the branch of a change that is not to land in the lead's own."""

from __future__ import annotations

import hashlib
import re
import unicodedata
from typing import Final

from tessera.changes.git_history import own_branches
from tessera.changes.git_history.reader import Reader
from tessera.core.errors import InvalidRequest
from tessera.repository.git.checkout import BRANCH_PREFIXES, HEADS, TAKE_OVER_PREFIX, Checkout
from tessera.repository.git.checkout_files import flush
from tessera.repository.git.command import GitError

BRANCH_WORDS_MAX: Final = 5
BRANCH_CHARS_MAX: Final = 40
_ANOTHER: Final = "Choose another name."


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
    if origin := own_branches.origin_of(Reader(checkout.git_dir), name):
        return origin.base
    if taken := [each for each in git.refs(ref, f"refs/remotes/*/{name}") if each.endswith(f"/{name}")]:
        raise InvalidRequest(
            f"branch: {taken[0].split('/', 2)[2]} exists, and Tessera has not created it",
            next=f"{_ANOTHER} To commit to that branch, the user must check it out.",
        )
    try:
        reason = own_branches.CREATED_FROM + base
        git.run("update-ref", "--create-reflog", "-m", reason, ref, checkout.commit_of(base), "")
    except GitError as error:
        raise InvalidRequest(f"branch: git cannot create {name}: {error}", next=_ANOTHER) from None
    files = [checkout.common_dir / directory / ref for directory in ("", "logs")]
    flush([*files, *(file.parent for file in files)])
    return base
