"""Generate the reference page of the HTTP API from its OpenAPI document."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from generators.writing import NOTE, table
from tessera.api.operations import OPERATIONS
from tessera.server.openapi.document import document

_TITLES = {"mcp": "MCP"}


def page() -> str:
    """Return the page. The fields of requests and responses are left to the page on operations."""
    api = document()
    lines = [
        "# HTTP API",
        NOTE,
        "The routes of [`tessera serve`](../guides/service.md). Each links to its [operation](verbs.md),",
        "which lists the fields and the permission. A running service has the full reference at `/docs`, and",
        "its OpenAPI 3.1 description at `/openapi.json`; `tessera openapi` prints that too.",
        "",
        api["info"]["description"],
        "",
        *_authentication(api),
        *_errors(api),
        "## Routes",
        "",
    ]
    by_tag: dict[str, list[tuple[str, ...]]] = defaultdict(list)
    for path, methods in api["paths"].items():
        for method, operation in methods.items():
            by_tag[operation["tags"][0]].append(_route(method.upper(), path, operation))
    for tag, rows in by_tag.items():
        title = _TITLES.get(tag, tag.capitalize().replace("-", " "))
        lines += [f"### {title}", "", table(("Route", "Purpose", "Success"), rows), ""]
    return "\n".join(lines)


def _authentication(api: dict[str, Any]) -> list[str]:
    rows: list[tuple[str, ...]] = [
        (f"`{scheme.get('name', 'Authorization: Bearer KEY')}`", scheme["description"])
        for scheme in api["components"]["securitySchemes"].values()
    ]
    public = [
        f"`{method.upper()} {path}`"
        for path, methods in api["paths"].items()
        for method, operation in methods.items()
        if {} in operation["security"]
    ]
    return [
        "## Authentication",
        "",
        table(("Header", "Value"), rows),
        "",
        f"These routes of the API need no key: {', '.join(public)}.",
        "With `tessera serve --no-public-status`, `GET /v1/health` needs one.",
        "",
    ]


def _errors(api: dict[str, Any]) -> list[str]:
    fields = api["components"]["schemas"]["Problem"]["properties"]
    headers = api["components"]["headers"]
    return [
        "## Errors",
        "",
        "An error's body is an `application/problem+json` document. See the [error codes](errors.md) for",
        "their statuses.",
        "",
        table(("Field", "Meaning"), [(f"`{name}`", _text(field)) for name, field in fields.items()]),
        "",
        "## Response headers",
        "",
        table(("Header", "Meaning"), [(f"`{name}`", _text(header)) for name, header in headers.items()]),
        "",
    ]


def _text(described: dict[str, Any]) -> str:
    return " ".join((described.get("description") or f"Always `{described['const']}`.").split())


def _route(method: str, path: str, operation: dict[str, Any]) -> tuple[str, ...]:
    """Return a route's row. A query parameter can select between several operations on one route."""
    names = [row.name for row in OPERATIONS.values() if (row.method, row.path) == (method, path)]
    links = ", ".join(f"[`{name}`](verbs.md#{name})" for name in names)
    purpose = f"{operation['summary']}: {links}" if links else f"{operation['summary']}. {_text(operation)}"
    statuses = ", ".join(sorted(status for status in operation["responses"] if status < "400"))
    return f"`{method} {path}`", purpose, statuses
