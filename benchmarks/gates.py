"""Count the commits of real repositories that the landing gates would hold for a person.

    python -m benchmarks.gates ../click=pytest "../express=npm test"

Each argument is a repository's path and its check. Each commit on the first-parent line counts as one branch.
Commits by bots are left out, because their version bumps would flatter the result.
The check runs in a temporary directory without a sandbox, so install its dependencies first.
"""

from __future__ import annotations

import argparse
import subprocess
import tempfile
from collections import Counter
from functools import partial
from pathlib import Path

from tessera.core.credentials.redaction import Redactor
from tessera.swarm.gates.experiments import Experiments, Judgement
from tessera.swarm.gates.findings import describe
from tessera.swarm.gates.inspection import Inspection
from tessera.swarm.git.command import Git


def passes(git: Git, check: str, counts: Counter[str], tree: str) -> bool:
    """Run the check on a tree, and count the run."""
    counts["extra runs"] += 1
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(["tar", "-x"], input=git.run("archive", tree), cwd=directory, check=True)
        return (
            subprocess.run(["sh", "-c", check], cwd=directory, capture_output=True, check=False).returncode
            == 0
        )


def main() -> None:
    """Print each held commit with its findings, and then the total."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("repositories", nargs="+", metavar="PATH=CHECK")
    parser.add_argument("--commits", type=int, default=60, help="for each repository")
    parser.add_argument("--skip", type=int, default=0, help="leave out this many of the newest commits")
    parser.add_argument("--ci", action="store_true", help="protect CI workflows, as with pull requests")
    args = parser.parse_args()
    counts = Counter[str]()
    for path, _, check in (argument.partition("=") for argument in args.repositories):
        root = Path(path).resolve()
        git = Git(root / ".git" if (root / ".git").exists() else root)
        log = git.fields("log", "-z", "--first-parent", "--min-parents=1", "--format=%H %an: %s")
        entries = [entry for entry in log if "[bot]" not in entry and "dependabot" not in entry]
        for entry in entries[args.skip : args.skip + args.commits]:
            commit = entry.split()[0]
            gates = Inspection(git, Redactor(), check, ci=args.ci)
            experiments = Experiments(gates, f"{commit}^", commit, partial(passes, git, check, counts))
            judgement = experiments.judge() if experiments.doubtful else Judgement({})
            held, changed = judgement or Judgement({})
            found = gates.findings(f"{commit}^", commit) | {edit.finding(rule) for edit, rule in held.items()}
            counts.update(
                {"commits": 1, "need a person": bool(found), "need runs": bool(experiments.doubtful)}
            )
            counts.update({"change behavior": bool(changed), "fail their own check": judgement is None})
            if found:
                print(f"{path} {commit[:10]} {entry.partition(': ')[2]}\n{describe(found, 300, Redactor())}")
    print(", ".join(f"{name}: {count:d}" for name, count in counts.items()))


if __name__ == "__main__":
    main()
