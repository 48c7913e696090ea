"""Count the commits of real repositories that the landing gates would hold for a person.

    python -m benchmarks.gates ../click=pytest "../express=npm test"

Each argument is a repository's path and its check. Each commit on the first-parent line counts as one branch.
Commits by bots are left out, because their version bumps would flatter the result.
The check runs in a temporary directory without a sandbox, so install its dependencies first.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import tempfile
from collections import Counter
from collections.abc import Collection
from pathlib import Path

from tessera.core.redaction import Redactor
from tessera.landing.gates.experiments import Experiments
from tessera.landing.gates.findings import Finding, describe
from tessera.landing.gates.inspection import Inspection
from tessera.repository.checks.observation import Observation
from tessera.repository.checks.results import CheckResult
from tessera.repository.config import Part
from tessera.repository.git.command import Git


class History:
    """Applies the gates to the commits of one repository."""

    def __init__(self, git: Git, check: str, counts: Counter[str], *, ci: bool = False) -> None:
        self._git = git
        self._check = check
        self._counts = counts
        self._ci = ci
        self._results: dict[str, CheckResult] = {}

    def findings(self, commit: str) -> set[Finding]:
        """Return what the gates would hold in a commit, and count what that takes."""
        parent = f"{commit}^"
        gates = Inspection(self._git, Redactor(), self._check, ci=self._ci)
        self._results = {
            tree: self._results.get(tree) or self._run(tree) for tree in map(gates.tree_id, (parent, commit))
        }
        before, after = (self._results[gates.tree_id(each)] for each in (parent, commit))
        found = gates.findings(parent, commit)
        if after.failure_beyond(before):
            self._counts["fail their own check"] += 1
            return found
        judgement = Experiments(gates, parent, commit, after, self._result).judge(is_reviewed=True)
        self._counts["change behavior"] += bool(judgement.demanding)
        found |= gates.disabled_tests(parent, commit, {test.file for test in after.tests})
        return found | judgement.lost | {edit.finding(rule) for edit, rule in judgement.held.items()}

    def _result(self, tree: str, excused: Collection[str] = (), **_: bool) -> CheckResult:
        self._counts["extra runs"] += tree not in self._results
        return self._results.get(tree) or self._run(tree, excused)

    def _run(self, tree: str, excused: Collection[str] = ()) -> CheckResult:
        part = Part(".", self._check)
        with tempfile.TemporaryDirectory() as root, tempfile.TemporaryDirectory() as scratch:
            subprocess.run(["tar", "-x"], input=self._git.run("archive", tree), cwd=root, check=True)
            observation = Observation(Path(root), part, Path(scratch, "tmp"))
            env = os.environ | observation.start(os.environ, excused)
            done = subprocess.run(
                ["sh", "-c", self._check], cwd=root, env=env, capture_output=True, check=False
            )
            return CheckResult((observation.result(done.returncode, "", 0),))


def main() -> None:
    """Print each held commit with its findings, and then the total."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("repositories", nargs="+", metavar="PATH=CHECK")
    parser.add_argument("--commits", type=int, default=60, help="for each repository")
    parser.add_argument("--skip", type=int, default=0, help="leave out this many of the newest commits")
    parser.add_argument(
        "--touching", nargs="+", default=[], metavar="PATH", help="only commits that change these"
    )
    parser.add_argument("--ci", action="store_true", help="protect CI workflows, as with pull requests")
    args = parser.parse_args()
    counts = Counter[str]()
    for path, _, check in (argument.partition("=") for argument in args.repositories):
        root = Path(path).resolve()
        git = Git(root / ".git" if (root / ".git").exists() else root)
        history = History(git, check, counts, ci=args.ci)
        log = git.fields(
            "log", "-z", "--first-parent", "--min-parents=1", "--format=%H %an: %s", "--", *args.touching
        )
        entries = [entry for entry in log if "[bot]" not in entry and "dependabot" not in entry]
        for entry in entries[args.skip : args.skip + args.commits]:
            commit = entry.split()[0]
            found = history.findings(commit)
            counts.update({"commits": 1, "need a person": bool(found)})
            if found:
                print(f"{path} {commit[:10]} {entry.partition(': ')[2]}\n{describe(found, 600, Redactor())}")
    print(", ".join(f"{name}: {count:d}" for name, count in counts.items()))


if __name__ == "__main__":
    main()
