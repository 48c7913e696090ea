"""What `tessera down --undo` takes out of a repository: all that `init` and `up` have set there."""

from __future__ import annotations

import shutil
from collections.abc import Callable

from tessera.swarm.config import FILE
from tessera.swarm.git.repository import Repository
from tessera.swarm.git.worktrees import Worktrees
from tessera.swarm.supervisor import leftovers
from tessera.swarm.workspace import strays


def clear(repository: Repository, place: str, say: Callable[[str], object]) -> None:
    """Remove settings, worktrees and merged branches. What agents have written and nobody has merged stays on
    its branch. `say` is told of everything that stays.
    """
    strays.end_of_dead_owners(repository.folder())
    worktrees = Worktrees(repository)
    for path in worktrees.paths():
        worktrees.put_away(path, f"Unfinished: {path.name}")
    leftovers.drop_merged(repository, "HEAD")
    for line in leftovers.report(repository, "HEAD"):
        say(line)
    if not worktrees.paths():
        shutil.rmtree(repository.folder())
        repository.git("worktree", "prune")
    repository.ignore_no_more(place)
    settings = repository.root / FILE
    if repository.succeeds("ls-files", "--error-unmatch", FILE):
        say(f"kept: {FILE}, which you have committed. To remove it: git rm {FILE}")
    elif settings.exists():
        say(f"removed {FILE}, which was:\n{settings.read_text(errors='replace')}")
        settings.unlink()
