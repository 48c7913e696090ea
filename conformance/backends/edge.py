"""A service that is reachable only through the Cloudflare Worker in `deploy/cloudflare/edge`."""

from __future__ import annotations

import tessera
from conformance.backends.http import ROOT, HttpBackend
from tests.system.cloudflare.workers import Worker, Workers

SECRET = "the secret of the suite's edge"


class EdgeBackend(HttpBackend):
    """A service whose requests are all proxied by the edge Worker."""

    settings = {"TESSERA_EDGE_SECRET": SECRET}

    def _start(self) -> None:
        super()._start()
        self.client.close()
        values = {"ORIGIN": self.url, "EDGE_SECRET": SECRET}
        self._edge = Workers(Worker(ROOT / "deploy" / "cloudflare" / "edge", values))
        [self.url] = self._edge.urls
        self.client = tessera.Client(self.url, self.key)

    def _stop(self) -> None:
        super()._stop()
        self._edge.close()
