"""A real service sends alerts to real receivers, and repeats them until they close."""

from __future__ import annotations

import re
import signal
import sys
from pathlib import Path

import pytest

import tessera
from tests.monitoring.alerts.receiver import Received, Receiver
from tests.monitoring.alerts.rules import written
from tests.server.running import RunningService, serving
from tests.support.waiting import until

pytestmark = pytest.mark.costly


QUESTIONS = '[[rules]]\nwhen = "question"\ntell = ["desk"]\nrepeat = "1s"\n'
# A service whose deliveries never time out.
PATIENT = """
from tessera.monitoring.alerts import channels
from tessera.cli.main import main

channels.APPRISE_TIMEOUT_SECONDS = channels.TIMEOUT_SECONDS = 3_600
main()
"""


def parked(service: RunningService, task_id: str, reason: str = "which one?") -> None:
    """Park a new task with a question."""
    service.enqueue("q", task_id=task_id)
    token = service.claim("q").json["fencing_token"]
    body = {"task_id": task_id, "fencing_token": token, "reason": reason}
    assert service.post("/v1/tasks/park", body).status == 200


SCHEMA = {
    "type": "object",
    "properties": {"ship": {"type": "boolean"}, "why": {"type": "string"}, "n": {"type": "integer"}},
    "required": ["ship", "n"],
}


def asked(service: RunningService, task_id: str) -> None:
    """Ask a question with an answer schema without parking its task."""
    service.enqueue("q", task_id=task_id)
    token = service.claim("q").json["fencing_token"]
    question = {"task_id": task_id, "fencing_token": token, "question": "which one?", "answer_schema": SCHEMA}
    assert service.post("/v1/questions", question).status == 201


def outages(service: RunningService) -> int:
    """Return how often the service has logged that its receiver became unreachable."""
    return service.log.read_text().count("delivery to channel desk failed")


def is_closing(message: Received) -> bool:
    """Return True for a closing message."""
    return message.type == "alert.closed"


def test_a_question_is_repeated_until_it_is_answered(tmp_path: Path) -> None:
    """A question's alert is repeated until the question is answered.

    It arrives once the receiver starts. Reminders keep the same id, even after the service is killed or the
    receiver is down. The closing message names who answered. API keys in the question are redacted.
    """
    early = Receiver()
    early.close()
    early.url += "?token=hidden"
    rules = written(tmp_path, QUESTIONS, desk=early)
    with serving(tmp_path, "--alerts", rules) as service:
        service.queue("q")
        key = service.key()
        parked(service, "a", reason=f"is {key} good?")
        until(lambda: outages(service))
        receiver = Receiver(early.port)
        first = receiver.wait(lambda message: True)
        receiver.wait(lambda message: message.type == "alert.repeated")
        assert key not in str([message.data for message in receiver.got])
        assert "is [redacted] good?" in first.data["text"]
        service.stop(signal.SIGKILL)
    before = len(receiver.got)
    with serving(tmp_path, "--alerts", rules) as service:
        again = receiver.wait(lambda message: message not in receiver.got[:before])
        earlier = outages(service)
        receiver.close()
        until(lambda: outages(service) > earlier)
        receiver = Receiver(early.port)
        receiver.wait(lambda message: True)
        assert service.post("/v1/tasks/resume", {"task_id": "a", "input": 1}).status == 200
        end = receiver.wait(is_closing)
        shown = service.get("/v1/alerts").body.decode() + service.log.read_text()

    reminders = [message for message in receiver.got if not is_closing(message)]
    assert {message.id for message in (first, again, *reminders)} == {first.id}
    assert (first.type, again.type) == ("alert.opened", "alert.repeated")
    assert [message.data["sent_before"] for message in reminders] == sorted(
        {message.data["sent_before"] for message in reminders}
    )
    assert (end.data["alert_id"], end.data["outcome"]) == (first.id, "answered by admin")
    assert end.data["sent_before"] > max(message.data["sent_before"] for message in reminders)
    assert end.id != first.id
    assert not [word for word in ("Traceback", "/hook", "hidden", "whsec_") if word in shown]


def test_a_question_does_not_wait_for_other_receivers(tmp_path: Path, receiver: Receiver) -> None:
    """A question arrives while other receivers have not responded yet or are failing.

    This holds for parked and running tasks. The suggested command includes an answer template. Failed
    deliveries are retried.
    """
    slow = Receiver(slow_seconds=3_600)
    broken = Receiver(status=500)
    moved = Receiver(status=302)
    moved.headers["location"] = receiver.url
    rules = f'[channels.people]\napprise = "form://127.0.0.1:{slow.port}/people?rto=3600"\n{QUESTIONS}'
    all_channels = '["people", "slow", "broken", "moved", "desk"]'
    rules = rules.replace('["desk"]', all_channels).replace('"1s"', '"1h"')
    file = written(tmp_path, rules, slow=slow, broken=broken, moved=moved, desk=receiver)
    with serving(tmp_path, "--alerts", file, program=[sys.executable, "-c", PATIENT, "serve"]) as service:
        service.queue("q")
        for task_id, create in (("a", parked), ("b", asked)):
            create(service, task_id)
            got = receiver.wait(lambda message, task_id=task_id: task_id in message.data["task_ids"])
        assert not re.search("channel (slow|people) failed", service.log.read_text())  # neither timed out yet
        assert """ '{"ship": true|false, "n": …, "why": "…"}'""" in got.data["text"]
        broken.wait_for_refusals(3)
        until(lambda: slow.people)
        assert "w asks: which one?" in slow.people[0]
        assert service.stop() == 0  # although two deliveries are still in flight
        log = service.log.read_text()
    for server in (slow, broken, moved):
        server.close()

    assert len(receiver.got) == 2  # the redirect was not followed
    assert log.count("delivery to channel broken failed: the receiver returned 500") == 1
    assert "redirects are not followed" in log


def test_dead_tasks_with_one_cause_share_an_alert(tmp_path: Path, receiver: Receiver) -> None:
    """Dead tasks with the same cause share one alert, which closes when all are requeued or dismissed.

    A different cause gets its own alert. Tasks that died before alerts were enabled are not reported.
    """
    rules = '[[rules]]\nwhen = "dead"\nqueues = ["build*"]\ntell = ["desk"]\nafter = "1s"\n'

    def kill(service: RunningService, queues: list[str], errors: dict[str, str]) -> None:
        """Dead-letter one task with each error, in a single batch."""
        submits = []
        for index, (task_id, error) in enumerate(errors.items()):
            queue = queues[index % len(queues)]
            service.enqueue(queue, task_id=task_id)
            token = service.claim(queue).json["fencing_token"]
            failed = {"task_id": task_id, "fencing_token": token, "ok": False, "error": error}
            submits.append({**failed, "idempotency_key": task_id})
        assert service.post("/v1/tasks/submit-batch", {"submits": submits}).status == 200

    with serving(tmp_path) as service:
        for queue in ("build-a", "build-b", "other"):
            service.queue(queue, max_attempts=1)
        kill(service, ["build-a"], {"early": "no disk"})
    with serving(tmp_path, "--alerts", written(tmp_path, rules, desk=receiver)) as service:
        names = [f"t{number}" for number in range(20)]
        kill(service, ["other"], {"elsewhere": "no disk"})
        errors = {name: f"no disk after {number}.25 s" for number, name in enumerate(names)}
        kill(service, ["build-a", "build-b"], errors)
        opened = receiver.wait(lambda message: True)
        kill(service, ["build-a"], {"another": "no memory"})
        receiver.wait(lambda message: message.data["tasks"] == 1)
        for name in names[1:]:
            assert service.post("/v1/tasks/requeue", {"task_id": name}).status in (200, 201)
        assert service.post("/v1/changes/dismiss", {"task_ids": names[:1]}).status == 200
        end = receiver.wait(is_closing)

    assert (opened.data["tasks"], sorted(opened.data["queues"])) == (20, ["build-a", "build-b"])
    assert (end.data["alert_id"], end.data["outcome"]) == (opened.id, "requeued or dismissed")
    assert len(receiver.got) == 3


def test_a_stalled_queue_opens_an_alert(tmp_path: Path, receiver: Receiver) -> None:
    """A stalled queue opens an alert that a claim closes. A paused queue does not, and a dismissal lasts."""
    rules = '[[rules]]\nwhen = "stalled"\ntell = ["desk"]\nafter = "1s"\n'
    with serving(tmp_path, "--alerts", written(tmp_path, rules, desk=receiver)) as service:
        service.post("/v1/queues/pause", {"name": service.queue("paused")})
        service.enqueue("paused")
        service.enqueue(service.queue("q"))
        opened = receiver.wait(lambda message: True)
        lease = service.claim("q").json
        assert receiver.wait(is_closing).data["outcome"] == "tasks are being claimed again"
        held = {name: lease[name] for name in ("task_id", "fencing_token")}
        assert service.post("/v1/tasks/release", held).status == 200  # a live lease means not stalled
        second = receiver.wait(lambda message: message.id not in (opened.id, f"{opened.id}_end"))
        listed = service.get("/v1/alerts").json
        assert service.post(f"/v1/alerts/{second.id}/dismiss").status == 200
        receiver.wait(lambda message: message.id == f"{second.id}_end")
        service.enqueue(service.queue("later"))  # by the time it stalls, `q` has been examined again
        later = receiver.wait(lambda message: message.data.get("queues") == ["later"])
        assert [alert["alert_id"] for alert in service.get("/v1/alerts").json["alerts"]] == [later.id]

    assert opened.data["queues"] == ["q"]
    assert listed["is_watched"]
    assert [(alert["alert_id"], alert["sent"][0]["channel"]) for alert in listed["alerts"]] == [
        (second.id, "desk")
    ]
    assert len(receiver.got) == 5


def test_only_one_node_sends_alerts(tmp_path: Path, dsn: str, receiver: Receiver) -> None:
    """Only one of two services sends alerts. The other takes over after a kill, without duplicates."""
    rules = written(tmp_path, QUESTIONS.replace('"1s"', '"1h"'), desk=receiver)
    nodes = [tmp_path / "one", tmp_path / "two"]
    for directory in nodes:
        directory.mkdir()
    with (
        tessera.open(dsn) as store,
        serving(nodes[0], "--store", dsn, "--alerts", rules) as first_node,
        serving(nodes[1], "--store", dsn, "--alerts", rules) as second_node,
    ):
        store.define_queue("q")

        def ask(task_id: str) -> None:
            store.enqueue(queue="q", kind="k", brief={}, task_id=task_id)
            lease = store.claim("q", "w")
            assert lease is not None
            store.park(task_id, lease.fencing_token, "which one?")

        ask("a")
        receiver.wait(lambda message: True)
        senders = [
            node
            for node in (first_node, second_node)
            if "this node is sending alerts" in node.log.read_text()
        ]
        assert len(senders) == 1
        senders[0].stop(signal.SIGKILL)
        ask("b")
        receiver.wait(lambda message: "b" in message.data["task_ids"])
        store.resume("a", 1)
        assert receiver.wait(is_closing).data["task_ids"] == ["a"]

    assert len([message for message in receiver.got if not message.data["sent_before"]]) == 2
