"""Runs Cloudflare Workers locally and offline under miniflare, with the bindings in their wrangler.jsonc.

From Python, use `Workers`. As a script, this module prints a Worker's URL and runs it until Ctrl-D:

    python tests/system/cloudflare/workers.py deploy/cloudflare/edge ORIGIN=http://127.0.0.1:8787 \\
        EDGE_SECRET=…
"""

from __future__ import annotations

import json
import shutil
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
    """A Worker to run: the directory that contains its wrangler.jsonc, and its variables and secrets."""

    directory: Path
    values: dict[str, str] = field(default_factory=dict)
    name: str = "worker"  # unique within one `Workers`; each name has its own databases and buckets
    port: int = 0  # 0 picks a free port
    limits: dict[str, int] = field(default_factory=dict)  # overrides for the configured rate limits


class Workers:
    """Workers running in one miniflare process, with their addresses in `urls`.

    Databases and buckets persist in the directory `state`. Without it they are discarded on exit.
    """

    def __init__(self, *workers: Worker, state: Path | None = None) -> None:
        assert (INSTALLED / "installed").exists(), "run `make cloudflare`"
        node = shutil.which(ROOT / ".venv" / "programs" / "node") or "node"  # as a script, it is not on PATH
        command = [node, str(Path(__file__).with_name("run_workers.mjs"))]
        self._process = subprocess.Popen(
            command, cwd=INSTALLED, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        configs = [{**asdict(worker), "directory": str(worker.directory.resolve())} for worker in workers]
        self._process.stdin.write(json.dumps({"state": state and str(state), "workers": configs}) + "\n")
        self._process.stdin.flush()
        line = self._process.stdout.readline()
        if not line:
            self.close()
            raise RuntimeError("the Workers did not start; see standard error for the cause")
        self.urls: list[str] = json.loads(line)

    def close(self) -> None:
        """Stop the Workers and wait for the process to exit."""
        self._process.communicate(timeout=STOPPING_SECONDS)

    def __enter__(self) -> Workers:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


def main(directory: str, *values: str) -> None:
    """Run one Worker until standard input ends."""
    with Workers(Worker(Path(directory), dict(value.split("=", 1) for value in values))) as workers:
        sys.stdout.write(f"{workers.urls[0]}\n")
        sys.stdout.flush()
        sys.stdin.read()


if __name__ == "__main__":
    main(*sys.argv[1:])
