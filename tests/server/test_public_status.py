"""What a mounted service shows to visitors without an API key."""

import pytest
from starlette.testclient import TestClient

import tessera

PATHS = ["/", "/board", "/board?still=1", "/v1/health", "/admin", "/docs", "/readyz", "/metrics"]


@pytest.mark.costly
@pytest.mark.parametrize(("options", "public"), [({}, PATHS[:4]), ({"public_status": False}, [])])
def test_queue_names_are_public_unless_that_is_turned_off(tmp_path, options, public):
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("payroll")
        headers = {"authorization": f"Bearer {store.issue_key().key}"}

    with TestClient(tessera.asgi_app(tmp_path / "store.db", **options)) as http:
        assert [path for path in PATHS if "payroll" in http.get(path).text] == public
        assert http.get("/board/live").is_success == bool(public)
        assert http.get("/readyz").is_success
        assert "payroll" in http.get("/v1/health", headers=headers).text
