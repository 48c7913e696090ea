"""Run `tessera sign-in`."""

from __future__ import annotations

from click.testing import CliRunner, Result

from tessera.cli.access import sign_in
from tests.server.running import HOST, RunningService


def run(service: RunningService, *words: str) -> Result:
    """Run `tessera sign-in` for the service."""
    where = ["--store", str(service.store), "--url", f"http://{HOST}:{service.port}"]
    return CliRunner().invoke(sign_in, [*words, *where])
