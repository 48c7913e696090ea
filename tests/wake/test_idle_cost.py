"""How much work the wake service does while there is nothing to deliver."""

from unittest.mock import AsyncMock

import psutil

from tessera.wake import states
from tessera.wake.endpoints import FileEndpoint
from tessera.wake.limits import IDLE_SECONDS


def test_the_delivery_loop_rests_while_no_wake_is_open(wake_harness):
    wake_harness.file_endpoint()
    wake_harness.step()

    assert wake_harness.do(wake_harness.service.dispatcher.soon()) == IDLE_SECONDS


def test_a_withdrawn_wake_that_was_postponed_does_not_make_the_loop_spin(wake_harness, monkeypatch):
    wake_harness.file_endpoint("open", repos=["web"], ack_mode="acknowledged")
    wake_harness.send("open", target_repo="web")
    wake_harness.step()
    wake_harness.file_endpoint()
    monkeypatch.setattr(FileEndpoint, "ready", AsyncMock(return_value=states.BUSY))
    postponed = wake_harness.send()
    wake_harness.step()
    wake_harness.call("withdraw", message_id=postponed["message_id"])
    wake_harness.pass_seconds(3)

    assert wake_harness.do(wake_harness.service.dispatcher.soon()) == 1


def test_an_acknowledgement_is_looked_for_soon_after_a_delivery(wake_harness):
    wake_harness.file_endpoint(ack_mode="acknowledged")
    wake_harness.send()
    wake_harness.step()

    assert wake_harness.do(wake_harness.service.dispatcher.soon()) == 0.2


def test_a_scan_lists_the_processes_once(wake_harness, monkeypatch):
    listings = []
    monkeypatch.setenv("TESSERA_WAKE_FIND", "all")
    monkeypatch.setenv("HOME", str(wake_harness.directory))
    monkeypatch.setattr(psutil, "process_iter", lambda: listings.append(1) or [psutil.Process()])
    for _ in range(2):
        wake_harness.call("sessions")

    assert len(listings) == 2
