"""People are told what needs them, by a real service to real receivers: once, then again until it is over."""

from __future__ import annotations

import signal
import time
from pathlib import Path

import tessera
from tests.alerts.receiver import Got, Receiver
from tests.alerts.rules import written
from tests.service.running import Running, serving

QUESTIONS = '[[rules]]\nwhen = "question"\ntell = ["desk"]\nrepeat = "1s"\n'


def parked(service: Running, task_id: str, reason: str = "which one?") -> float:
    """Let a task ask a question; when it did."""
    service.enqueue("q", task_id=task_id)
    token = service.claim("q").json["fencing_token"]
    asked = {"task_id": task_id, "fencing_token": token, "reason": reason}
    assert service.post("/v1/tasks/park", asked).status == 200
    return time.monotonic()


SCHEMA = {
    "type": "object",
    "properties": {"ship": {"type": "boolean"}, "why": {"type": "string"}, "n": {"type": "integer"}},
    "required": ["ship", "n"],
}


def asked(service: Running, task_id: str) -> float:
    """Ask a question about a task that goes on, with a schema for its answer; when that was."""
    service.enqueue("q", task_id=task_id)
    token = service.claim("q").json["fencing_token"]
    question = {"task_id": task_id, "fencing_token": token, "question": "which one?", "answer_schema": SCHEMA}
    assert service.post("/v1/questions", question).status == 201
    return time.monotonic()


def is_end(message: Got) -> bool:
    """Whether it says that something is over."""
    return message.type == "alert.closed"


def test_a_question_is_told_until_it_is_answered(tmp_path: Path) -> None:
    """A question that was parked while nobody received is there within two seconds of the receiver, which
    checks its signature. It is repeated under one id, marked, also after the service was killed and after the
    receiver was away. Its end says who has answered. What looks like a key in the question is struck out.
    """
    early = Receiver()
    early.close()
    early.url += "?token=hidden"
    rules = written(tmp_path, QUESTIONS, desk=early)
    with serving(tmp_path, "--alerts", rules) as service:
        service.queue("q")
        key = service.key()
        parked(service, "a", reason=f"is {key} good?")
        time.sleep(2.5)  # the receiver is away for some tries
        receiver, up = Receiver(early.port), time.monotonic()
        first = receiver.wait(lambda message: True)
        assert first.at - up < 2
        receiver.wait(lambda message: message.type == "alert.repeated")
        assert key not in str([message.data for message in receiver.got])
        assert "is tessera_[struck out] good?" in first.data["text"]
        service.stop(signal.SIGKILL)
    before = len(receiver.got)
    with serving(tmp_path, "--alerts", rules) as service:
        up = time.monotonic()
        again = receiver.wait(lambda message: message not in receiver.got[:before])
        assert again.at - up < 2.5  # a second of it is the pause between two messages
        receiver.close()
        time.sleep(1.5)
        receiver = Receiver(early.port)
        receiver.wait(lambda message: True)
        assert service.post("/v1/tasks/resume", {"task_id": "a", "input": 1}).status == 200
        end = receiver.wait(is_end)
        shown = service.get("/v1/alerts").body.decode() + service.log.read_text()

    told = [message for message in receiver.got if not is_end(message)]
    assert {message.id for message in (first, again, *told)} == {first.id}
    assert (first.type, again.type) == ("alert.opened", "alert.repeated")
    assert [message.data["sent_before"] for message in told] == sorted(
        {message.data["sent_before"] for message in told}
    )
    assert (end.data["alert_id"], end.data["outcome"]) == (first.id, "answered by admin")
    assert end.data["sent_before"] > max(message.data["sent_before"] for message in told)
    assert end.id != first.id
    assert not [word for word in ("Traceback", "/hook", "hidden", "whsec_") if word in shown]


def test_a_question_is_there_within_two_seconds(tmp_path: Path, receiver: Receiver) -> None:
    """With service and receiver up, a parked question arrives within two seconds, also while other receivers
    are slow or answer 500, and so does one that leaves its task going on; the command that it names has the
    form of the answer. Those that fail are tried again with growing pauses.
    """
    slow, broken = Receiver(slow_seconds=30), Receiver(status=500)
    moved = Receiver(status=302)
    moved.headers["location"] = receiver.url
    rules = f'[channels.people]\napprise = "form://127.0.0.1:{slow.port}/people?rto=30"\n{QUESTIONS}'
    everybody = '["people", "slow", "broken", "moved", "desk"]'
    rules = rules.replace('["desk"]', everybody).replace('"1s"', '"1h"')
    file = written(tmp_path, rules, slow=slow, broken=broken, moved=moved, desk=receiver)
    with serving(tmp_path, "--alerts", file) as service:
        service.queue("q")
        for task_id, ask in (("a", parked), ("b", asked)):
            at = ask(service, task_id)
            got = receiver.wait(lambda message, task_id=task_id: task_id in message.data["task_ids"])
            assert got.at - at < 2
        assert """ '{"ship": true|false, "n": …}'""" in got.data["text"]
        first, second, third = broken.wait_for_refusals(3)[-3:]
        assert third - second > second - first > 1
        assert "w asks: which one?" in slow.people[0]
        assert service.stop(timeout=15) == 0  # though two channels have not answered yet
        log = service.log.read_text()
    for one in (slow, broken, moved):
        one.close()

    assert len(receiver.got) == 2  # nothing came by the redirect
    assert log.count("channel broken did not take a message: the answer was 500") == 1
    assert "redirects are not followed" in log


def test_tasks_that_die_of_one_cause_are_one_message(tmp_path: Path, receiver: Receiver) -> None:
    """Twenty tasks of two queues whose errors differ in their ids alone are one message; it is over once all
    are requeued or dismissed. One that died before anybody was to be told is not told of, another cause is
    its own message.
    """
    rules = '[[rules]]\nwhen = "dead"\nqueues = ["build*"]\ntell = ["desk"]\nafter = "1s"\n'

    def kill(service: Running, queues: list[str], errors: dict[str, str]) -> None:
        """Let tasks fail for good with these errors, all in one instant."""
        submits = []
        for place, (task_id, error) in enumerate(errors.items()):
            queue = queues[place % len(queues)]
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
        told = receiver.wait(lambda message: True)
        kill(service, ["build-a"], {"another": "no memory"})
        receiver.wait(lambda message: message.data["tasks"] == 1)
        for name in names[1:]:
            assert service.post("/v1/tasks/requeue", {"task_id": name}).status in (200, 201)
        assert service.post("/v1/changes/dismiss", {"task_ids": names[:1]}).status == 200
        end = receiver.wait(is_end)

    assert (told.data["tasks"], sorted(told.data["queues"])) == (20, ["build-a", "build-b"])
    assert (end.data["alert_id"], end.data["outcome"]) == (told.id, "requeued or dismissed")
    assert len(receiver.got) == 3


def test_a_queue_that_stands_still_is_told(tmp_path: Path, receiver: Receiver) -> None:
    """A queue with ready tasks from which nobody claims is told of, and that it is claimed from again. One
    that was paused is not. What somebody dismisses is over, and stays so.
    """
    rules = '[[rules]]\nwhen = "stalled"\ntell = ["desk"]\nafter = "1s"\n'
    with serving(tmp_path, "--alerts", written(tmp_path, rules, desk=receiver)) as service:
        for queue in ("q", "paused"):
            service.queue(queue)
            service.enqueue(queue)
        service.post("/v1/queues/pause", {"name": "paused"})
        told = receiver.wait(lambda message: True)
        lease = service.claim("q").json
        assert receiver.wait(is_end).data["outcome"] == "claimed from again"
        held = {name: lease[name] for name in ("task_id", "fencing_token")}
        assert service.post("/v1/tasks/release", held).status == 200  # a live lease means not stalled
        second = receiver.wait(lambda message: message.id not in (told.id, f"{told.id}_end"))
        listed = service.get("/v1/alerts").json
        assert service.post(f"/v1/alerts/{second.id}/dismiss").status == 200
        receiver.wait(lambda message: message.id == f"{second.id}_end")
        time.sleep(2.5)
        assert service.get("/v1/alerts").json["alerts"] == []

    assert told.data["queues"] == ["q"]
    assert listed["is_watched"]
    assert [(one["alert_id"], one["sent"][0]["channel"]) for one in listed["alerts"]] == [(second.id, "desk")]
    assert len(receiver.got) == 4


def test_one_of_several_nodes_tells(tmp_path: Path, dsn: str, receiver: Receiver) -> None:
    """Of two services on one database one tells; when it is killed the other goes on, and nothing is told
    twice but what is marked.
    """
    rules = written(tmp_path, QUESTIONS.replace('"1s"', '"1h"'), desk=receiver)
    nodes = [tmp_path / "one", tmp_path / "two"]
    for folder in nodes:
        folder.mkdir()
    with (
        tessera.open(dsn) as store,
        serving(nodes[0], "--store", dsn, "--alerts", rules) as one,
        serving(nodes[1], "--store", dsn, "--alerts", rules) as two,
    ):
        store.define_queue("q")

        def ask(task_id: str) -> float:
            store.enqueue(queue="q", kind="k", brief={}, task_id=task_id)
            lease = store.claim("q", "w")
            assert lease is not None
            store.park(task_id, lease.fencing_token, "which one?")
            return time.monotonic()

        asked = ask("a")
        assert receiver.wait(lambda message: True).at - asked < 2
        tells = [node for node in (one, two) if "this node tells" in node.log.read_text()]
        assert len(tells) == 1
        tells[0].stop(signal.SIGKILL)
        asked = ask("b")
        assert receiver.wait(lambda message: "b" in message.data["task_ids"]).at - asked < 3
        store.resume("a", 1)
        assert receiver.wait(is_end).data["task_ids"] == ["a"]

    assert len([message for message in receiver.got if not message.data["sent_before"]]) == 2
