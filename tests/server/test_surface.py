"""Every operation is reachable over HTTP, with the right status and permissions."""

from __future__ import annotations

import msgspec
import pytest

from tests.server.operation_data import ROWS, OperationData, call_operation
from tests.server.running import RunningService

WITHOUT_KEY = {"health"}
PER_ENTRY = {"submit_batch", "submit_and_claim", "heartbeat_batch"}  # each entry has its own error
ADMIN = {name for name, row in ROWS.items() if row.needs in ("admin", "admin with store scope")}
ADMIN_OF_ALL = {name for name, row in ROWS.items() if row.needs.startswith("admin for all queues")}
ANY_KEY = {name for name, row in ROWS.items() if row.needs.startswith("any key")}
STORE = {name for name, row in ROWS.items() if row.needs == "key with store scope"}
AGENT = {name for name, row in ROWS.items() if row.needs.startswith("key with scope agent:runtime")}
WORKSPACE = {name for name, row in ROWS.items() if row.needs == "admin, or a key of the workspace"}
HOLDER = {name for name, row in ROWS.items() if row.needs.startswith("the key that claimed")}


@pytest.mark.costly
@pytest.mark.parametrize("name", ROWS)
def test_each_operation_succeeds_with_a_sufficient_key(service: RunningService, name: str) -> None:
    """With a sufficient key, each operation returns its status and model."""
    data = OperationData(service)
    row = ROWS[name]
    if name in AGENT:
        data.lite_ready()
    key = data.worker_key if name in HOLDER | AGENT | {"claim", "claim_batch"} else service.admin

    reply = call_operation(data, row, key)

    assert reply.status == row.status, reply.body
    assert reply.headers["x-content-type-options"] == "nosniff"
    if row.response_body == "bytes":
        assert reply.body
        return
    assert reply.headers["content-type"] == "application/json"
    assert reply.headers["cache-control"] == "no-store"
    fields = msgspec.structs.fields(row.response)
    tag = {row.response.__struct_config__.tag_field} - {None}
    names = {field.name for field in fields if field.required} | tag, {field.name for field in fields} | tag
    assert names[0] <= reply.json.keys() <= names[1]


@pytest.mark.costly
@pytest.mark.parametrize("name", ROWS)
def test_each_operation_requires_a_key(service: RunningService, name: str) -> None:
    """A missing or invalid key gives `unauthorized` before validation. Only health is public."""
    path = (ROWS[name].path or "").replace("{", "").replace("}", "")
    without = service.call(ROWS[name].method, path, key=None)
    wrong = service.call(ROWS[name].method, path, key="tessera_none")

    if name in WITHOUT_KEY:
        assert (without.status, wrong.status) == (200, 200)
        return
    assert (without.status, without.code) == (401, "unauthorized")
    assert without.headers["www-authenticate"] == "Bearer"
    assert wrong.code in ("unauthorized", "rate_limited")


@pytest.mark.parametrize("name", sorted(ADMIN | ADMIN_OF_ALL))
def test_admin_operations_require_an_admin_key(service: RunningService, name: str) -> None:
    """Admin operations give `scope_denied` to a key with every other permission."""
    data = OperationData(service)

    reply = call_operation(data, ROWS[name], service.key(effect_classes=["read", "write-internal"]))

    assert (reply.status, reply.code) == (403, "scope_denied")


@pytest.mark.parametrize("name", sorted(STORE))
def test_store_operations_require_the_store_scope(service: RunningService, name: str) -> None:
    """Store operations give `forbidden` without the store scope, even to an admin."""
    data = OperationData(service)

    for scopes in ([], ["admin"]):
        reply = call_operation(data, ROWS[name], service.key(scopes=scopes))
        assert (reply.status, reply.code) == (403, "forbidden")


@pytest.mark.parametrize(
    "name", sorted(set(ROWS) - ADMIN - ANY_KEY - STORE - AGENT - WORKSPACE - WITHOUT_KEY)
)
def test_another_queues_key_is_forbidden(service: RunningService, name: str) -> None:
    """A key for another queue gets `forbidden` from every task operation and from shared limits."""
    data = OperationData(service)
    other = service.key(queues=["elsewhere"], scopes=["admin" if name in ADMIN_OF_ALL else "store"])

    reply = call_operation(data, ROWS[name], other)

    if name in PER_ENTRY:
        (result,) = reply.json["results"]
        assert (result["status"], result["code"]) == (403, "forbidden")
        return
    assert (reply.status, reply.code) == (403, "forbidden")


@pytest.mark.parametrize("name", sorted(HOLDER - PER_ENTRY))
def test_a_key_that_does_not_hold_the_lease_is_denied(service: RunningService, name: str) -> None:
    """A key that covers the queue but did not claim the lease gets `scope_denied`."""
    data = OperationData(service)

    reply = call_operation(data, ROWS[name], service.key(queues=[data.queue]))

    assert (reply.status, reply.code) == (403, "scope_denied")
