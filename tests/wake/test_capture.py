"""The capture file and its replay: what is in it, what a replay sends, and what a damaged file costs."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.wake.conftest import Daemon, Room


def ids(capture: Path) -> list[str]:
    return [json.loads(line)["message_id"] for line in capture.read_text().splitlines()]


def counted(daemon: Daemon, path: Path, *words: str, code: int = 0) -> dict[str, int]:
    return json.loads(daemon.run("replay", str(path), "--json", *words, code=code).stdout)


def test_a_replay_of_the_services_own_capture(daemon: Daemon) -> None:
    """A replay of the file that the service appends to sends each original once and ends, and no later replay
    sends anything: neither of the file nor of a copy that holds replayed wakes.
    """
    daemon.start()
    out = daemon.folder / "out.txt"
    daemon.register("file", {"path": str(out)}, delivery_ack_mode="injected")
    sent = [daemon.send(f"k{number}", f"hello {number}") for number in range(2)]
    capture = daemon.folder / "state" / "capture.jsonl"

    assert counted(daemon, capture, "--dry-run") == {"would_send": 2}
    assert counted(daemon, capture) == {"sent": 2}
    assert counted(daemon, capture, "--dry-run") == {"deduplicated": 4}
    assert counted(daemon, capture) == {"deduplicated": 4}
    copy = shutil.copy(capture, daemon.folder / "copy.jsonl")
    assert counted(daemon, copy) == {"deduplicated": 4}

    assert ids(capture)[:2] == [one["message_id"] for one in sent]
    daemon.until_state(ids(capture)[-1], "injected")
    assert out.read_text().count("\nhello ") == 4


def test_a_replay_of_replays_elsewhere(daemon: Daemon) -> None:
    """A capture in which one wake was replayed again and again, each time under the id of the one before,
    holds one original: another service gets it once.
    """
    daemon.start()
    daemon.register("file", {"path": str(daemon.folder / "out.txt")})
    wake = {"client_id": "cli", "sender_repo": "operator", "target_repo": "api", "body": "once"}
    lines = [wake | {"message_id": "m_0", "idempotency_key": "k"}]
    lines += [
        wake | {"client_id": "tamq-replay", "message_id": f"m_{n}", "idempotency_key": f"m_{n - 1}"}
        for n in range(1, 5)
    ]
    path = daemon.folder / "loop.jsonl"
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))

    assert counted(daemon, path, "--dry-run") == {"would_send": 1, "deduplicated": 4}
    assert counted(daemon, path) == {"sent": 1, "deduplicated": 4}


def test_a_dry_run_says_what_a_replay_would_do(daemon: Daemon) -> None:
    """A line that the service would refuse is refused in a dry run too, with the same words, and a dry run
    stores nothing. A file saved on Windows is read as well.
    """
    daemon.start()
    daemon.register("file", {"path": str(daemon.folder / "out.txt")})
    path = daemon.folder / "lines.jsonl"
    wake = {"sender_repo": "operator", "target_repo": "api", "body": "x"}
    lines = [wake, wake | {"target_repo": "nosuch"}, wake | {"target_repo": "web"}, wake | {"body": " "}]
    path.write_text("\ufeff" + "".join(json.dumps(line) + "\r\n" for line in lines), newline="")

    dry = daemon.run("replay", str(path), "--dry-run", code=1)
    assert daemon.client.call("history")["high_water"] == 0
    real = daemon.run("replay", str(path), code=1)

    assert (dry.stdout, real.stdout) == ("3 refused, 1 would_send\n", "3 refused, 1 sent\n")
    assert dry.stderr == real.stderr
    assert [line.split(": ")[1] for line in dry.stderr.splitlines()] == [
        "unknown_repo",
        "unavailable",
        "invalid_request",
    ]


@pytest.mark.parametrize(
    "tail",
    [b"\n", b"\n\n  \n", b"a note of mine\n", b'{"message_id": "m_elsewhere"}\n', b'{"message_id": 7}\n',
     b"[1]\n", b"\xff\xfe\n", b'{"message_id": "m_cut', b"\n{"],
)  # fmt: skip
def test_a_foreign_end(room: Room, tail: bytes) -> None:
    """Whatever stands at the end of the capture, the service starts, loses no line of its own, writes none a
    second time, and goes on.
    """
    room.file_endpoint()
    sent = [room.send("k1")["message_id"], room.send("k2")["message_id"]]
    capture = room.folder / "state" / "capture.jsonl"
    with capture.open("ab") as file:
        file.write(tail)

    room.reopen()
    sent.append(room.send("k3")["message_id"])

    lines = capture.read_bytes().splitlines()
    assert [line for line in lines if b'"idempotency_key"' in line] == [
        line for line in lines if any(one.encode() in line for one in sent)
    ]
    assert [capture.read_bytes().count(one.encode()) for one in sent] == [1, 1, 1]


def test_a_last_line_without_its_end(room: Room) -> None:
    """An editor that takes the last line's end away loses nothing."""
    room.file_endpoint()
    first = room.send("k1")["message_id"]
    capture = room.folder / "state" / "capture.jsonl"
    capture.write_bytes(capture.read_bytes().rstrip(b"\n"))
    room.reopen()
    assert ids(capture) == [first]
    second = room.send("k2")["message_id"]
    assert ids(capture) == [first, second]


def test_a_capture_that_cannot_be_written(room: Room, caplog: pytest.LogCaptureFixture) -> None:
    """A capture that cannot be written holds up no wake: the log says so, and its lines are written once it
    can be again, in order.
    """
    room.file_endpoint()
    capture = room.folder / "state" / "capture.jsonl"
    sent = [room.send("k1")["message_id"]]
    run_blocking = capture.rename(capture.with_suffix(".aside"))
    capture.mkdir()
    sent.append(room.send("k2")["message_id"])
    room.reopen()
    sent.append(room.send("k3")["message_id"])
    assert f"cannot write the capture file {capture}: Is a directory" in caplog.text

    capture.rmdir()
    run_blocking.rename(capture)
    sent.append(room.send("k4")["message_id"])

    assert ids(capture) == sent
