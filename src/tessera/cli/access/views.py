"""Terminal output for API keys and approvals."""

from __future__ import annotations

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view


@view
def _render_grant(response: models.KeyGrant) -> Renderable:
    """Render one API key as a table."""
    return _render_keys(models.Keys([response], next=None))


@view
def _render_keys(response: models.Keys) -> Renderable:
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


@view
def _render_issued(response: models.IssuedKey) -> Renderable:
    """Render a new API key's secret on its own line, followed by the key's permissions."""
    return Group(Text(response.key, "bold"), _render_grant(response.grant))


@view
def _render_approval(response: models.Approval) -> Renderable:
    """Render the single-use token printed by `tessera key-approvals issue`, and its expiry time."""
    return Group(Text(response.approval, "bold"), Text(f"Valid for one key until {response.expires_at}."))


@view
def _render_expiring(response: models.ExpiringKeys) -> Renderable:
    """Render a warning for each API key that expires soon."""
    return Text("\n".join(key.warning for key in response.keys) or "No API key in use expires soon.")
