"""Find endpoints by the names that people use. The service's requests accept only ids."""

from __future__ import annotations

from typing import Any

from tessera.wake.client import Client
from tessera.wake.errors import AmbiguousEndpoint


def endpoints_named(endpoints: list[dict[str, Any]], name: str) -> list[dict[str, Any]]:
    """Return the endpoint with this id or name, or else those that have it as an alias."""
    exact = [each for each in endpoints if name in (each["endpoint_id"], each["name"])]
    return exact or [each for each in endpoints if name in each.get("aliases", ())]


def find_endpoint(client: Client, name: str) -> dict[str, Any] | None:
    """Return the live endpoint with this id, name or alias, or None. Raises `AmbiguousEndpoint`."""
    found = endpoints_named(client.call("endpoints", live=True)["endpoints"], name)
    if len(found) > 1:
        choices = ", ".join(f"{each['endpoint_id']} ({each['name']})" for each in found)
        raise AmbiguousEndpoint(
            f"{name} stands for a repository with {len(found)} agents; choose one with "
            f"`tessera wake alias {name} --endpoint ID`: {choices}"
        )
    return found[0] if found else None


def endpoint_id_of(client: Client, name: str | None) -> str | None:
    """Return the id of the live endpoint that `name` stands for. Any other value is returned unchanged."""
    found = None if name is None else find_endpoint(client, name)
    return name if found is None else found["endpoint_id"]
