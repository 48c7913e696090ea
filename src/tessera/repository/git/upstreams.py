"""Let `@{upstream}` and `origin/HEAD` mean in a worktree what they mean in the user's checkout.

A check may compare with them, to test only what has changed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from tessera.repository import untrusted_files
from tessera.repository.git import ref_files
from tessera.repository.git.settings import Setting


class Upstream(NamedTuple):
    """The name of a remote, and the full name of a branch there."""

    remote: str
    ref: str


def by_branch(settings: Iterable[Setting]) -> dict[str, Upstream]:
    """Return the upstream of each branch in the user's git settings.

    A remote that is given as a URL is left out. It has no remote-tracking branch, and may contain a login.
    """
    values = dict(settings)
    upstreams = {}
    for key, ref in values.items():
        if key.startswith("branch.") and key.endswith(".merge"):
            branch = key.removeprefix("branch.").removesuffix(".merge")
            remote = values.get(f"branch.{branch}.remote", "")
            if remote == "." or f"remote.{remote}.url" in values:
                upstreams[branch] = Upstream(remote, ref)
    return upstreams


def as_settings(upstreams: Mapping[str, Upstream], users: Iterable[Setting]) -> Iterator[Setting]:
    """Yield the git settings that give branches their `upstreams`. `users` are the user's settings."""
    for branch, upstream in upstreams.items():
        yield f"branch.{branch}.remote", upstream.remote
        yield f"branch.{branch}.merge", upstream.ref
    if dict(users).get("push.default") in ("upstream", "tracking"):
        yield "push.default", "simple"  # or an agent's `git push` would go to the target branch


def default_branches(git_dir: Path) -> Iterator[tuple[str, str]]:
    """Yield each symbolic ref such as `refs/remotes/origin/HEAD`, with the ref that it names."""
    for remote in untrusted_files.names(git_dir, "refs/remotes"):
        name = f"refs/remotes/{remote}/HEAD"
        value = ref_files.text(git_dir, name) or ""
        if value.startswith(ref_files.SYMBOLIC):
            yield name, value.removeprefix(ref_files.SYMBOLIC)
