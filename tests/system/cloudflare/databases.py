"""D1 databases for tests, run by miniflare behind the Worker in `deploy/cloudflare/database`."""

from __future__ import annotations

import os

from .workers import ROOT, Worker, Workers

SECRET = "a secret of the tests"


class Databases(Workers):
    """Empty D1 databases, with their store URLs in `urls`. Sets `TESSERA_D1_SECRET` for the engine."""

    def __init__(self, number: int = 1) -> None:
        directory = ROOT / "deploy" / "cloudflare" / "database"
        os.environ["TESSERA_D1_SECRET"] = SECRET
        super().__init__(
            *(Worker(directory, {"TESSERA_D1_SECRET": SECRET}, f"database-{n}") for n in range(number))
        )
        self.urls = [url.replace("http://", "d1://") + "/DB" for url in self.urls]
