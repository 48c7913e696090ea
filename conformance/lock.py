"""Record the hashes of the suite's files with `python -m conformance.lock`, or verify them with `--check`.

The lock keeps the suite from changing unnoticed along with the code that it tests. The lock file is in
`sha256sum` format.
"""

from __future__ import annotations

import hashlib
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LOCK = "conformance.lock"
PATTERNS = ("*.py", "*.md", "*.json")
HINT = "If the change is intended, run `make lock-suite`."


@dataclass(frozen=True)
class Drift:
    """The differences between the suite's files and the lock, as paths relative to the root."""

    changed: list[str]
    missing: list[str]
    added: list[str]

    @property
    def refused(self) -> bool:
        """True if files were changed or removed. Added files cannot weaken the suite, so they are allowed."""
        return bool(self.changed or self.missing)

    def lines(self) -> list[str]:
        """Return one line for each difference."""
        kinds = (("changed", self.changed), ("missing", self.missing), ("added", self.added))
        return [f"{kind}: {path}" for kind, paths in kinds for path in paths]


def hashes(root: Path = ROOT) -> dict[str, str]:
    """Return the SHA-256 of each Python, Markdown and JSON file in the suite, keyed by relative path."""
    files = {file for pattern in PATTERNS for file in (root / "conformance").rglob(pattern)}
    return {
        file.relative_to(root).as_posix(): hashlib.sha256(file.read_bytes()).hexdigest() for file in files
    }


def write(root: Path = ROOT) -> int:
    """Write the lock file and return the number of files in it."""
    locked = hashes(root)
    lines = [f"{digest}  {path}\n" for path, digest in sorted(locked.items(), key=lambda pair: pair[0])]
    (root / LOCK).write_text("".join(lines), encoding="utf-8")
    return len(locked)


def drift(root: Path = ROOT) -> Drift:
    """Compare the suite with its lock file. If there is no lock file, report it as missing."""
    if not (root / LOCK).exists():
        return Drift(changed=[], missing=[LOCK], added=[])
    lines = (root / LOCK).read_text(encoding="utf-8").splitlines()
    locked = {path: digest for digest, _, path in (line.partition("  ") for line in lines)}
    found = hashes(root)
    return Drift(
        changed=sorted(path for path in locked.keys() & found.keys() if locked[path] != found[path]),
        missing=sorted(locked.keys() - found.keys()),
        added=sorted(found.keys() - locked.keys()),
    )


def error_message(found: Drift) -> str:
    """Return the error message for a suite that does not match its lock."""
    lines = "\n".join(f"  {line}" for line in found.lines())
    return f"The conformance suite does not match {LOCK}:\n{lines}\n{HINT}"


def main(arguments: list[str]) -> int:
    """Write or check the lock. Return 0 on success, 1 on a mismatch and 2 on a usage error."""
    if arguments == []:
        sys.stdout.write(f"Locked {write()} files in {LOCK}.\n")
        return 0
    if arguments != ["--check"]:
        sys.stderr.write("usage: python -m conformance.lock [--check]\n")
        return 2
    found = drift()
    if found.refused:
        sys.stderr.write(error_message(found) + "\n")
        return 1
    sys.stdout.write("".join(f"{line}\n" for line in found.lines()) + "The suite matches the lock.\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
