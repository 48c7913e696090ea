"""Stores on D1 for tests: databases under miniflare, behind the Worker of `deploy/cloudflare/database`."""

from __future__ import annotations

import os

from .workers import ROOT, Worker, Workers

SECRET = "a secret of the tests"


class Databases(Workers):
    """Empty databases, each at a store's URL in `urls`. The engine finds their secret in the environment."""

    def __init__(self, number: int = 1) -> None:
        folder = ROOT / "deploy" / "cloudflare" / "database"
        os.environ["TESSERA_D1_SECRET"] = SECRET
        super().__init__(
            *(Worker(folder, {"TESSERA_D1_SECRET": SECRET}, f"database-{n}") for n in range(number))
        )
        self.urls = [url.replace("http://", "d1://") + "/DB" for url in self.urls]
