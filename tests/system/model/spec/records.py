"""Record writes, as far as retention, export and restore need them. test_records.py covers the rest."""

from __future__ import annotations

from typing import Any

from tests.system.model.expect import Fields
from tests.system.model.spec.entities import Refused
from tests.system.model.spec.state import Model, operation


@operation
def put_record(model: Model, **write: Any) -> Fields:
    return put_records(model, [write])[0]


@operation
def put_records(model: Model, writes: list[dict[str, Any]]) -> list[Fields]:
    records = {name: dict(versions) for name, versions in model.records.items()}
    written = []
    for write in writes:
        versions = records.setdefault((write["store"], write["key"]), {})
        latest = max(versions, default=0)
        if (write.get("expected_version") or 0) != latest:
            raise Refused("version_conflict")
        versions[latest + 1] = write["value"], model.now
        written.append(Fields(store=write["store"], key=write["key"], version=latest + 1))
    model.records = records
    return written
