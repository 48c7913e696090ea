"""Count the commits of real repositories that the landing gates would hold for a person.

    python -m benchmarks.gates ../click=pytest "../express=npm test"

Each argument is a repository's path and its check. Each commit on the first-parent line counts as one branch.
Commits by bots are left out, because their version bumps would flatter the result.
"""

from __future__ import annotations

import argparse
from pathlib import Path

from tessera.core.redaction import Redactor
from tessera.swarm.gates.findings import describe
from tessera.swarm.gates.inspection import Inspection
from tessera.swarm.git.command import Git


def main() -> None:
    """Print each held commit with its findings, and then the total."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("repositories", nargs="+", metavar="PATH=CHECK")
    parser.add_argument("--commits", type=int, default=60, help="for each repository")
    parser.add_argument("--skip", type=int, default=0, help="leave out this many of the newest commits")
    parser.add_argument("--ci", action="store_true", help="protect CI workflows, as with pull requests")
    args = parser.parse_args()
    held = total = 0
    for path, _, check in (argument.partition("=") for argument in args.repositories):
        root = Path(path).resolve()
        git = Git(root / ".git" if (root / ".git").exists() else root)
        log = git.fields("log", "-z", "--first-parent", "--min-parents=1", "--format=%H %an: %s")
        entries = [entry for entry in log if "[bot]" not in entry and "dependabot" not in entry]
        for entry in entries[args.skip : args.skip + args.commits]:
            commit = entry.split()[0]
            total += 1
            if found := Inspection(git, Redactor(), check, ci=args.ci).findings(f"{commit}^", commit):
                held += 1
                print(f"{path} {commit[:10]} {entry.partition(': ')[2]}\n{describe(found, 300, Redactor())}")
    print(f"{held} of {total} commits would need a person ({held / max(total, 1):.1%})")


if __name__ == "__main__":
    main()
