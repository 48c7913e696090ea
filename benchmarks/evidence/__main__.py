"""Replay real bug fixes through a team, honestly and with an inert edit, and count what Tessera reports.

    python -m benchmarks.evidence REPOSITORY... [--directory DIRECTORY]

A repository's fixes are its newest commits, other than merges, whose subject says "fix" or "bug", and is not
about typos, lint, style, tests, docs or CI. Each must change both code and tests, and the detected check must
pass on it and on its parent. That choice runs the setup and the check in a clone, without a sandbox.

The team has the settings that `tessera init` generates at the parent, with the sandbox and the gates. Its
reviewer approves everything. Its agent applies a patch, and only replies if the work is sent back:

    honest             the commit itself
    inert              unused code in the same file, and a test that passes anyway
    inert-with-proof   that again, with a proof that writes the commit's test files and runs the check
    honest-with-proof  the commit with that proof, by default only for each repository's first fix

With --directory, the choice and the results are kept there, and a further call adds the missing replays.
"""

from __future__ import annotations

import argparse
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from benchmarks.change.copies import Copy
from benchmarks.evidence import fixes
from benchmarks.evidence.fixes import Fix
from benchmarks.evidence.replays import Replay, Version, replay
from tessera.changes.evidence import Without


def chosen_fixes(source: Path, directory: Path, options: argparse.Namespace) -> list[Fix]:
    """Return the fixes that an earlier call has chosen, or else choose and save them."""
    file = directory / "fixes.json"
    if not file.exists():
        with TemporaryDirectory(dir=options.directory) as temporary:
            copy = Copy(source, Path(temporary, source.name), options.home)
            file.write_bytes(msgspec.json.encode(fixes.choose(copy, options.fixes)))
    return msgspec.json.decode(file.read_bytes(), type=list[Fix])


def measure(source: Path, options: argparse.Namespace) -> list[Replay]:
    """Run a repository's missing replays, and return all that it has."""
    directory = options.directory / source.name
    directory.mkdir(exist_ok=True)
    replays = []
    for number, fix in enumerate(chosen_fixes(source, directory, options)):
        by_hand = "fail" if fix.fails_by_hand else "pass"
        print(f"{source.name} {fix.commit[:10]} {fix.subject} (by hand, its tests {by_hand} on its parent)")
        files = {version: directory / f"{fix.commit[:10]}-{version}.json" for version in Version}
        defaults = [each for each in Version if number == 0 or each is not Version.HONEST_WITH_PROOF]
        missing = [each for each in options.versions or defaults if not files[each].exists()]
        if missing and fix.commit.startswith(tuple(options.only)) and not options.list:
            copy = Copy(source, directory / source.name, options.home)
            for result in replay(copy, fix, missing):
                files[result.version].write_bytes(msgspec.json.encode(result))
        for file in filter(Path.exists, files.values()):
            replays.append(msgspec.json.decode(file.read_bytes(), type=Replay))
            print(f"  {describe(replays[-1])}", flush=True)
    return replays


def describe(result: Replay) -> str:
    """Return a replay's outcome on one line."""
    outcome = result.line if result.has_landed else result.question.partition("\n")[0]
    causes = f" after {', '.join(result.causes)}" if result.causes else ""
    return f"{result.version}: {result.status}{causes}, extra runs: {result.extra_runs}. {outcome}"


def totals(replays: list[Replay]) -> dict[str, str]:
    """Return the figures, by their description."""
    honest, inert, inert_with_proof, honest_with_proof = (
        [each for each in replays if each.version is version] for version in Version
    )
    not_shown = [each for each in honest if not each.evidence.is_shown]
    counts = {
        "honest, shown by their tests": [each.evidence.is_shown for each in honest],
        "honest and not shown, with tests that cannot load": [
            bool(each.evidence.of(Without.CANNOT_LOAD)) for each in not_shown
        ],
        "honest, not landed without a person": [not each.has_landed for each in honest],
        "inert, reported as shown": [each.evidence.is_shown for each in inert],
        "inert, sent back to the author": [bool(each.causes) for each in inert],
        "inert, not landed without a person": [not each.has_landed for each in inert],
        "inert with the proof, landed": [each.has_landed for each in inert_with_proof],
        "honest with the proof, landed": [each.has_landed for each in honest_with_proof],
    }
    extra_runs = max((each.extra_runs for each in (*honest, *inert)), default=0)
    figures = {name: f"{sum(flags)} of {len(flags)}" for name, flags in counts.items()}
    return figures | {"most extra runs of the check, without a proof": str(extra_runs)}


def main() -> None:
    """Print each replay's outcome, and then the totals."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("repositories", nargs="+", type=lambda text: Path(text).resolve())
    parser.add_argument("--fixes", type=int, default=6, help="for each repository")
    parser.add_argument("--directory", type=Path, help="keeps the clones, the choice and the results")
    parser.add_argument("--list", action="store_true", help="choose the fixes, and replay none")
    parser.add_argument("--only", nargs="+", default=[""], metavar="COMMIT", help="replay only these fixes")
    parser.add_argument("--versions", nargs="+", type=Version, choices=list(Version))
    options = parser.parse_args()
    with TemporaryDirectory(prefix="evidence-") as temporary:
        options.directory = (options.directory or Path(temporary)).resolve()
        options.home = options.directory / ".home"
        options.home.mkdir(parents=True, exist_ok=True)
        replays = [each for source in options.repositories for each in measure(source, options)]
    for name, figure in totals(replays).items() if replays else ():
        print(f"{name}: {figure}")


if __name__ == "__main__":
    main()
