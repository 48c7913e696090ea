"""What the service shows to visitors without an API key."""

import re
from pathlib import Path

import pytest
from starlette.testclient import TestClient

import tessera
from tessera.core.errors import InvalidRequest
from tests.server.running import serving

PATHS = ["/", "/board", "/board?still=1", "/v1/health", "/admin", "/docs", "/readyz", "/metrics"]
DEPLOY = Path(__file__).parents[2] / "deploy"


@pytest.mark.costly
@pytest.mark.parametrize(
    ("options", "variable", "public"),
    [({}, "", PATHS[:4]), ({"public_status": False}, "on", []), ({}, "False", [])],
)
def test_queue_names_are_public_unless_that_is_turned_off(tmp_path, monkeypatch, options, variable, public):
    monkeypatch.setenv("TESSERA_PUBLIC_STATUS", variable)
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("payroll")
        headers = {"authorization": f"Bearer {store.issue_key().key}"}

    with TestClient(tessera.asgi_app(tmp_path / "store.db", **options)) as http:
        assert [path for path in PATHS if "payroll" in http.get(path).text] == public
        assert http.get("/board/live").is_success == bool(public)
        assert http.get("/readyz").is_success
        assert "payroll" in http.get("/v1/health", headers=headers).text


@pytest.mark.costly
@pytest.mark.parametrize(("flags", "variable"), [(["--no-public-status"], "on"), ([], "off")])
def test_serve_requires_a_key_for_its_status_but_not_for_its_probes(tmp_path, flags, variable):
    recipes = "".join((DEPLOY / name).read_text() for name in ("compose.yaml", "Caddyfile", "Dockerfile"))
    probes = set(re.findall(r"(?:health_uri |http://127.0.0.1:8787)(/[\w/]+)", recipes))
    assert probes

    with serving(tmp_path, *flags, TESSERA_PUBLIC_STATUS=variable) as service:
        service.queue("payroll")
        service.queue("garden")
        key = service.key(queues=["garden"])

        assert [path for path in PATHS if b"payroll" in service.call("GET", path, key=None).body] == []
        assert service.call("GET", "/board", key=key).headers["location"].endswith("/admin")
        assert service.call("GET", "/v1/health", key=None).code == "unauthorized"
        assert list(service.call("GET", "/v1/health", key=key).json["queues"]) == ["garden", "payroll"]
        assert {service.call("GET", path, key=None).status for path in probes} == {200}


def test_an_unclear_setting_is_refused(tmp_path, monkeypatch):
    monkeypatch.setenv("TESSERA_PUBLIC_STATUS", "private")
    with pytest.raises(InvalidRequest, match="TESSERA_PUBLIC_STATUS: expected on or off"):
        tessera.asgi_app(tmp_path / "store.db")
