"""Runs Cloudflare Workers on this machine, offline, under miniflare, as their wrangler.jsonc binds them.

A program uses `Workers`; at a shell, this prints the address of a Worker and runs it until Ctrl-D:

    python tests/system/cloudflare/workers.py deploy/cloudflare/edge ORIGIN=http://127.0.0.1:8787 \\
        EDGE_SECRET=…
"""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import asdict, dataclass, field
from pathlib import Path
from types import TracebackType

ROOT = Path(__file__).parents[3]
INSTALLED = ROOT / ".venv" / "cloudflare"
STOPPING_SECONDS = 30


@dataclass(frozen=True)
class Worker:
    """One Worker to run: its folder with a wrangler.jsonc, and the values of its variables and secrets."""

    folder: Path
    values: dict[str, str] = field(default_factory=dict)
    name: str = "worker"  # tells Workers of one start apart; each has databases and buckets of its own
    port: int = 0  # any free one
    limits: dict[str, int] = field(
        default_factory=dict
    )  # of its rate limiters, where the settings have others


class Workers:
    """Some Workers in one process, each at an address of its own in `urls`.

    With `state`, databases and buckets are kept in that folder. Without it they end with the process.
    """

    def __init__(self, *workers: Worker, state: Path | None = None) -> None:
        assert (INSTALLED / "installed").exists(), "run `make cloudflare`"
        pinned = INSTALLED / "node_modules" / ".bin" / "node"  # npm has builds for Linux alone
        node = str(pinned) if pinned.exists() else "node"
        command = [node, str(Path(__file__).with_name("run_workers.mjs"))]
        self._process = subprocess.Popen(
            command, cwd=INSTALLED, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        wanted = [{**asdict(one), "folder": str(one.folder.resolve())} for one in workers]
        self._process.stdin.write(json.dumps({"state": state and str(state), "workers": wanted}) + "\n")
        self._process.stdin.flush()
        answer = self._process.stdout.readline()
        if not answer:
            self.close()
            raise RuntimeError("the Workers did not start; standard error says why")
        self.urls: list[str] = json.loads(answer)

    def close(self) -> None:
        """End them, and wait until they have ended."""
        self._process.communicate(timeout=STOPPING_SECONDS)

    def __enter__(self) -> Workers:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


def main(folder: str, *values: str) -> None:
    """Run one Worker until standard input ends."""
    with Workers(Worker(Path(folder), dict(value.split("=", 1) for value in values))) as workers:
        sys.stdout.write(f"{workers.urls[0]}\n")
        sys.stdout.flush()
        sys.stdin.read()


if __name__ == "__main__":
    main(*sys.argv[1:])
