"""alerts, dismiss_alert: what people are told of. How they are told is in tests/alerts."""

from __future__ import annotations

from tests.support.harness import StoreHarness
from tests.support.refusals import refused

VERBS = ("alerts", "dismiss_alert")


def test_nobody_looks_yet(harness: StoreHarness) -> None:
    """A store that no service with rules has served has no alerts, and says that nobody looks for any."""
    answer = harness.store.alerts()

    assert (answer.alerts, answer.is_watched, answer.next) == ([], False, None)


def test_refusals(harness: StoreHarness) -> None:
    """Alerts name tasks of every queue, so an admin key is needed."""
    keyed = harness.key(queues=["q"])

    refused(harness, "scope_denied", keyed.alerts)
    refused(harness, "scope_denied", keyed.dismiss_alert, "a_none")
    refused(harness, "invalid_request", harness.store.alerts, limit=0)
    refused(harness, "invalid_request", harness.store.dismiss_alert, "")
    refused(harness, "not_found", harness.store.dismiss_alert, "a_none")
