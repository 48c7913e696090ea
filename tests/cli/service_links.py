"""The variables that Kubernetes and Docker set for linked services."""

from __future__ import annotations

from tessera.cli.common.environment import every_name


def service_links(protocol: str = "tcp", address: str = "127.0.0.9") -> dict[str, str]:
    """Return the variables of a Service for every prefix of Tessera's variables, and for similar names."""
    names = [f"TESSERA_{name}".split("_") for name in every_name() | {"METRIC", "METRICS_2", "A"}]
    prefixes = {"_".join(words[: end + 1]) for words in names for end in range(len(words))}
    port = f"PORT_80_{protocol.upper()}"
    values = {
        "SERVICE_HOST": address,
        "SERVICE_PORT": "80",
        "SERVICE_PORT_HTTP": "80",
        "PORT": f"{protocol}://{address}:80",
        port: f"{protocol}://{address}:80",
        f"{port}_PROTO": protocol,
        f"{port}_PORT": "80",
        f"{port}_ADDR": address,
        "NAME": "/web/tessera",
        "ENV_TESSERA_HOST": address,
    }
    return {f"{prefix}_{suffix}": value for prefix in prefixes for suffix, value in values.items()}
