"""Terminal output for API keys and approvals."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text


def grant(response: models.KeyGrant) -> Renderable:
    """Render one API key as a table."""
    return keys(models.Keys([response], next=None))


def keys(response: models.Keys) -> Renderable:
    """Render API keys as a table."""
    rows = (
        (
            key.key_id,
            "revoked" if key.revoked_at else "issued",
            key.name,
            ", ".join(key.queues),
            ", ".join(key.kinds),
            ", ".join(key.effect_classes),
            ", ".join(key.scopes),
            key.workspace_id,
            text_layout.moment(key.expires_at),
        )
        for key in response.keys
    )
    columns = "key, state, name, queues, kinds, effects, scopes, workspace, expires"
    return text_layout.table(columns, rows, none="No API keys. Create one: tessera keys issue --name NAME")


def issued(response: models.IssuedKey) -> Renderable:
    """Render a new key's secret on its own line, followed by its permissions."""
    return Group(Text(response.key, "bold"), grant(response.grant))


def approval(response: models.Approval) -> Renderable:
    """Render an approval token on its own line, followed by its expiry time."""
    return Group(Text(response.approval, "bold"), Text(f"Valid for one key until {response.expires_at}."))


VIEWS: Final[Mapping[type[Any], Callable[[Any], Renderable]]] = {
    models.KeyGrant: grant,
    models.Keys: keys,
    models.IssuedKey: issued,
    models.Approval: approval,
}
