"""The API reference at `/docs` is complete, and its curl examples run."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable
from html import unescape

import pytest

from tessera.server.openapi.document import document
from tessera.server.pages.api_docs import curl
from tests.server.pages.ui_client import UiClient
from tests.server.running import HOST, RunningService

UiClientFactory = Callable[..., UiClient]
OPERATIONS = {
    operation["operationId"]: (path, method, operation)
    for path, methods in document()["paths"].items()
    for method, operation in methods.items()
}


def articles(service: RunningService, path: str) -> dict[str, str]:
    """Return a page's articles by the name of their operation or model."""
    text = service.get(path, key=None).body.decode()
    found = re.findall(r'<article [^>]*aria-labelledby="([\w-]+)">(.*?)</article>', text, re.DOTALL)
    return {name: unescape(article) for name, article in found}


@pytest.fixture(scope="module")
def parts(service: RunningService) -> dict[str, str]:
    """Return the HTML of each operation."""
    return articles(service, "/docs")


@pytest.mark.costly
@pytest.mark.parametrize("name", OPERATIONS)
def test_every_operation_is_shown(parts: dict[str, str], name: str) -> None:
    """Each operation shows its method, path, permission, parameters, statuses and examples."""
    path, method, operation = OPERATIONS[name]
    shown = parts[name]

    assert f'<span class="method">{method.upper()}</span> <code>{path}</code>' in shown
    assert f"Permission required: {operation['x-needs']}." in shown
    for parameter in operation["parameters"]:
        assert f"<code>{parameter['name']}</code>" in shown
    for status in operation["responses"]:
        assert f'<th scope="row">{status}</th>' in shown
    assert curl(path, operation) in shown
    if "application/json" in operation.get("requestBody", {}).get("content", {}):
        assert "-d '" in shown


def test_every_model_is_shown(service: RunningService, parts: dict[str, str]) -> None:
    """The models page lists every schema with its fields, and all links to models resolve."""
    models = articles(service, "/docs/models")
    for name, schema in document()["components"]["schemas"].items():
        for field in schema.get("properties", {}):
            assert f"<code>{field}</code>" in models[name]
    everything = "".join([*parts.values(), *models.values()])
    linked = set(re.findall(r'href="/docs/models#([\w-]+)"', everything))
    assert linked <= models.keys()
    assert {"Lease", "Child", "Problem", "Outcome"} <= linked


def test_the_contents_link_to_every_operation(service: RunningService, parts: dict[str, str]) -> None:
    """The table of contents links to every operation."""
    text = service.get("/docs", key=None).body.decode()
    (contents,) = re.findall(r'<nav aria-label="Operations".*?</nav>', text, re.DOTALL)

    assert set(OPERATIONS) <= set(re.findall(r'href="#([\w-]+)"', contents))


@pytest.mark.parametrize("path", ["/docs", "/docs/models"])
def test_the_gzipped_page_is_small(ui_client: UiClientFactory, path: str) -> None:
    """The gzipped page is under 80 KiB and has a `Vary` header."""
    with ui_client().http.stream("GET", path, headers={"accept-encoding": "gzip"}) as response:
        packed = b"".join(response.iter_raw())
    assert response.headers["content-encoding"] == "gzip"
    assert response.headers["vary"] == "accept-encoding"
    assert len(packed) < 80 << 10


def test_unknown_query_parameters_are_rejected(service: RunningService) -> None:
    """Unknown query parameters are rejected."""
    assert service.get("/docs?x=1", key=None).status == 400


@pytest.mark.external
def test_curl_examples_are_valid(service: RunningService) -> None:
    """Every curl example is a well-formed, authenticated request to a real route."""
    service.queue("review")
    lines = [
        f"{curl(path, operation)} -m 20 -o /dev/null -w '{name} %{{http_code}}\\n'"
        for name, (path, _, operation) in OPERATIONS.items()
    ]
    script = "\n".join(lines).replace('"wait_seconds": 20', '"wait_seconds": 0')
    env = {**os.environ, "TESSERA_STORE": f"http://{HOST}:{service.port}", "TESSERA_KEY": service.admin}
    ran = subprocess.run(
        ["bash", "-euc", script], env=env, capture_output=True, text=True, timeout=60, check=True
    )
    statuses = dict(line.split() for line in ran.stdout.splitlines())

    assert statuses.keys() == OPERATIONS.keys()
    understood = {"200", "201", "204", "404", "409"}
    assert {name: status for name, status in statuses.items() if status not in understood} == {}
    for name, status in statuses.items():
        assert status in OPERATIONS[name][2]["responses"], name
