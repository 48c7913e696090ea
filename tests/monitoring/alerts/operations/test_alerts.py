"""The `alerts` and `dismiss_alert` operations. Delivery is tested in the parent directory."""

from __future__ import annotations

from tests.support.harness import StoreHarness
from tests.support.refusals import refused


def test_an_unwatched_store_has_no_alerts(harness: StoreHarness) -> None:
    """A store that no service has watched has no alerts and reports `is_watched` as false."""
    response = harness.store.alerts()

    assert (response.alerts, response.is_watched, response.next) == ([], False, None)


def test_alerts_require_an_admin_key(harness: StoreHarness) -> None:
    """Alerts cover all queues, so they need an admin key."""
    keyed = harness.key(queues=["q"])

    refused(harness, "scope_denied", keyed.alerts)
    refused(harness, "scope_denied", keyed.dismiss_alert, "a_none")
    refused(harness, "invalid_request", harness.store.alerts, limit=0)
    refused(harness, "invalid_request", harness.store.dismiss_alert, "")
    refused(harness, "not_found", harness.store.dismiss_alert, "a_none")
