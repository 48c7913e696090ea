"""The store's own rules for leasing a delivery, without the dispatcher's checks."""

from tessera.wake.storage import deliveries


def test_an_endpoint_has_one_delivery_at_a_time(wake_harness):
    wake_harness.file_endpoint()
    first = wake_harness.send("first")
    second = wake_harness.send("second")

    def claim(sent):
        return wake_harness.do(wake_harness.service.dispatcher._run(deliveries.claim, sent["message_id"]))

    assert claim(first) is not None
    assert claim(second) is None
