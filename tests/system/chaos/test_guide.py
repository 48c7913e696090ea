"""The commands in the PostgreSQL guide and reference work when pasted in order."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tessera.core.settings import Settings
from tests.system.chaos.cluster import SETTINGS, Cluster
from tests.system.chaos.nodes import free_port

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
GUIDE = ROOT / "docs" / "guides" / "postgres.md"
REFERENCE = ROOT / "docs" / "reference" / "operations.md"
DEPLOY = ROOT / "deploy"
SQLITE_STORE = "tessera queues define jobs"
TWO_NODES = """
tessera queues define review
export TESSERA_KEY=$(tessera keys issue --queue review | sed -n 1p)
tessera serve --port 8787 & one=$!
tessera serve --port 8788 & two=$!
for port in 8787 8788; do curl -s --retry 5 --retry-connrefused 127.0.0.1:$port/healthz; done
tessera enqueue review code '{"pull_request": 11}' --task-id pr-11 --store http://127.0.0.1:8787
tessera claim review --worker me --json --store http://127.0.0.1:8788
kill -9 $one    # the other node keeps serving
tessera submit pr-11 1 '{"verdict": "fine"}' --json --store http://127.0.0.1:8788
kill $two; wait $two || true
"""


def test_postgres_guide_commands_succeed(tmp_path: Path) -> None:
    """All shell blocks in the guide succeed when run in one shell against a new server.

    They cover nodes that share a store, restoring a dump into a new epoch, and verifying a partitioned event
    log.
    """
    guide = re.findall(r"```sh\n(.*?)```", GUIDE.read_text(encoding="utf-8"), re.DOTALL)
    reference = re.findall(r"```bash\n(.*?)```", REFERENCE.read_text(encoding="utf-8"), re.DOTALL)
    blocks = [SQLITE_STORE, *guide, TWO_NODES, *reference]
    script = "\n".join(["trap 'kill $(jobs -p) 2> /dev/null || true' EXIT", *blocks])
    for port in ("8787", "8788"):
        script = script.replace(port, str(free_port()))
    with Cluster(settings={**SETTINGS, "max_replication_slots": "4"}) as server:
        env = {name: value for name, value in os.environ.items() if not name.startswith(("TESSERA_", "PG"))}
        env["PATH"] = f"{server.programs}:{Path(sys.executable).parent}:{env['PATH']}"
        env |= {"PGHOST": str(server.folder), "PGUSER": "postgres"}
        shell = subprocess.Popen(
            ["bash", "-euo", "pipefail", "-c", script],
            cwd=tmp_path,
            env=env,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        try:
            output, _ = shell.communicate(timeout=120)
        finally:
            if shell.poll() is None:
                os.killpg(shell.pid, signal.SIGKILL)
    assert shell.returncode == 0, output
    assert '"claimed_at"' in output
    assert '"replayed":false' in output
    assert "Earlier tokens are rejected" in output
    assert output.count("The store passed all checks.") == 2
    assert "FAILED verification" not in output


def test_postgres_deployment_uses_known_settings() -> None:
    """Every `TESSERA_` variable in the deployment files is known to the service, a client or the proxy."""
    settings = {f"TESSERA_{name.upper()}" for name in Settings.__struct_fields__}
    named = {
        name
        for path in (DEPLOY / "compose.yaml", DEPLOY / "Caddyfile", DEPLOY / "Dockerfile")
        for name in re.findall(r"TESSERA_\w+", path.read_text(encoding="utf-8"))
    }
    assert {"TESSERA_STORE", "TESSERA_EDGE_SECRET", "TESSERA_HOST"} <= named
    assert named - settings == {"TESSERA_KEY", "TESSERA_NODES", "TESSERA_PROXY_PORT", "TESSERA_PUBLIC_STATUS"}
