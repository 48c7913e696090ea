"""Views of keys and approvals."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Shown, Text


def grant(answer: models.KeyGrant) -> Shown:
    """A table of one."""
    return keys(models.Keys([answer], next=None))


def keys(answer: models.Keys) -> Shown:
    """A line for each key."""
    rows = (
        (
            k.key_id,
            "revoked" if k.revoked_at else "issued",
            k.name,
            ", ".join(k.queues),
            ", ".join(k.kinds),
            ", ".join(k.effect_classes),
            ", ".join(k.scopes),
            k.workspace_id,
            text_layout.moment(k.expires_at),
        )
        for k in answer.keys
    )
    columns = "key, state, name, queues, kinds, effects, scopes, workspace, expires"
    return text_layout.table(columns, rows, none="Nothing here. Make a key: tessera keys issue --name NAME")


def issued(answer: models.IssuedKey) -> Shown:
    """The bare secret on a line of its own, then what it may do."""
    return Group(Text(answer.key, "bold"), grant(answer.grant))


def approval(answer: models.Approval) -> Shown:
    """The bare word on a line of its own, then how long it is good."""
    return Group(Text(answer.approval, "bold"), Text(f"Good for one key until {answer.expires_at}."))


VIEWS: Final[Mapping[type[Any], Callable[[Any], Shown]]] = {
    models.KeyGrant: grant,
    models.Keys: keys,
    models.IssuedKey: issued,
    models.Approval: approval,
}
