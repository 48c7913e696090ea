"""Record how a step configures an HTTP client, so that a replay can configure its new client alike.

A client's *settings* are its headers, query parameters and base URL, under names such as "header x-account".
A history appears in the API and in exports, and any header may hold a session's token. So a value
is recorded only if it is already *disclosed*, in the step's stored inputs or in its source code.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from itertools import compress
from typing import Any, Final
from urllib.parse import parse_qs, parse_qsl, urlencode

from tessera.core.secret_names import holds_secret
from tessera.durable.stored import credentials

_CLIENTS: Final = {"aiohttp.ClientSession", "httpx.AsyncClient", "httpx.Client", "requests.Session"}
_BASE_URL: Final = "base_url"
Settings = dict[str, str | None]  # None for one that was removed


def settings_of(objects: Sequence[Any]) -> list[Settings]:
    """Return the settings of each HTTP client among some objects."""
    return [_read(client) for client in _clients(objects)]


def changes(objects: Sequence[Any], earlier: list[Settings]) -> list[Settings]:
    """Return for each client the settings that differ from the `earlier` ones."""
    found = []
    for before, after in zip(earlier, settings_of(objects), strict=True):
        found.append(
            {name: after.get(name) for name in before | after if before.get(name) != after.get(name)}
        )
    return found


def storable(settings: Settings, disclosed: str) -> Settings:
    """Return the settings whose values occur in the `disclosed` text, except credentials."""
    return {
        name: value
        for name, value in settings.items()
        if all(part in disclosed for part in _parts(name, value)) and not _is_secret(name, value)
    }


def apply(objects: Sequence[Any], recorded: list[Settings]) -> None:
    """Repeat recorded `changes`."""
    for client, settings in zip(_clients(objects), recorded, strict=False):
        for name, value in settings.items():
            _write(client, name, value)


def _clients(objects: Sequence[Any]) -> list[Any]:
    kinds: Any = map(type, objects)
    return list(compress(objects, map(_is_client, kinds)))


@lru_cache(maxsize=1024)
def _is_client(kind: Any) -> bool:
    return any(
        f"{str(base.__module__).partition('.')[0]}.{base.__name__}" in _CLIENTS for base in kind.__mro__
    )


def _read(client: Any) -> Settings:
    settings: Settings = {}
    for name, value in list((client.headers or {}).items()):  # requests also allows bytes and None
        settings[f"header {name.lower()}"] = value.decode("latin-1") if isinstance(value, bytes) else value
    for name, values in _parameters(client).items():
        settings[f"parameter {name}"] = urlencode({name: values}, doseq=True)
    if base_url := getattr(client, _BASE_URL, None):
        settings[_BASE_URL] = str(base_url)
    return settings


def _write(client: Any, name: str, value: str | None) -> None:
    kind, _, key = name.partition(" ")
    if kind == _BASE_URL:
        client.base_url = value or ""
    elif kind == "parameter":
        others = {other: values for other, values in _parameters(client).items() if other != key}
        client.params = others | parse_qs(value or "", keep_blank_values=True)
    elif value is None:
        client.headers.pop(key, None)
    else:
        client.headers[key] = value


def _parameters(client: Any) -> dict[str, Any]:
    """Return a client's query parameters. requests has them in a dict, and httpx in its own class."""
    parameters = getattr(client, "params", None) or {}
    if isinstance(parameters, dict):
        return {name: values for name, values in parameters.items() if values is not None}
    query = urlencode(parameters) if isinstance(parameters, list) else str(parameters)
    return parse_qs(query, keep_blank_values=True)


def _parts(name: str, value: str | None) -> list[str]:
    """Return the texts that the program has given for a setting."""
    if value is None:
        return []
    if name.startswith("parameter "):
        return [text for _, text in parse_qsl(value)]
    return [value.rstrip("/")]


def _is_secret(name: str, value: str | None) -> bool:
    """Return True if a setting's name or value looks like a credential, or has one of the environment."""
    if value is None:
        return False
    kind, _, key = name.partition(" ")
    _, variables = credentials.conceal(value)
    url = f"https://host/?{value}" if kind == "parameter" else value
    is_in_url = credentials.without_url_credentials(url) != url
    has_secret_name = credentials.is_credential(key, value) or holds_secret(key, value)
    return has_secret_name or is_in_url or bool(variables)
