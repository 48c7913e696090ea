"""Count the requests that idle processes send to a D1 store.

python -m benchmarks.d1_idle

Each case runs for two minutes against its own database under Miniflare (`make cloudflare`).
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import tessera
from tessera.core.limits import DAY_SECONDS
from tests.system.cloudflare.databases import Databases
from tests.system.cloudflare.production import production

STARTUP_SECONDS = 20
MEASURED_SECONDS = 120


@contextmanager
def running(*arguments: str, **environment: str) -> Iterator[subprocess.Popen[str]]:
    """Run a `tessera` command until the block ends."""
    command = [sys.executable, "-m", "tessera.cli.main", *arguments]
    with subprocess.Popen(
        command, env=os.environ | environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as process:
        try:
            yield process
            assert process.poll() is None, f"tessera {arguments[0]} exited early"
        finally:
            process.terminate()


def main() -> None:
    """Print the requests per day of each case."""
    with Databases(3) as databases, ExitStack() as stack:
        proxies = [stack.enter_context(production(url)) for url in databases.urls]
        for url in databases.urls:
            with tessera.open(url) as store:
                store.define_queue("work")
                key = store.issue_key(queues=["work"]).key
        work = ("work", "work", "--worker", "idle", "--", "true")
        serve = ("serve", "--port", "0")
        stack.enter_context(running(*work, TESSERA_STORE=proxies[0].url))
        stack.enter_context(running(*serve, TESSERA_STORE=proxies[1].url))
        service = stack.enter_context(running(*serve, TESSERA_STORE=proxies[2].url))
        assert service.stdout is not None
        stack.enter_context(running(*work, TESSERA_STORE=service.stdout.readline().strip(), TESSERA_KEY=key))
        time.sleep(STARTUP_SECONDS)
        before = [proxy.requests for proxy in proxies]
        time.sleep(MEASURED_SECONDS)
        cases = ("tessera work", "tessera serve", "tessera serve with a waiting worker")
        for case, proxy, earlier in zip(cases, proxies, before, strict=True):
            print(
                f"{case}: {(proxy.requests - earlier) * DAY_SECONDS // MEASURED_SECONDS:,} requests per day"
            )


if __name__ == "__main__":
    main()
