"""A scripted agent that stays idle until it is woken, and then works on a queue or reads its mail."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

import tessera
from tessera import messages, models
from tessera.core.errors import StaleLease, VersionConflict
from tessera.core.runtime import Runtime, real_runtime
from tessera.wake import Client
from tessera.wake.message_text import mentioned
from tessera.wake.system import processes

QUEUE: Final = "counts"
LITE_QUEUE: Final = "reports"
REPO: Final = "wordstats"
RECORD: Final = ("shared", "words")
STUCK_TASK: Final = "count-2"  # the first agent that claims it hangs before it submits
POLL_SECONDS: Final = 0.1


class QueueAgent:
    """Runs in the directory of the store and the mail. Its wakes arrive in a file."""

    def __init__(self, name: str, pause_seconds: float, runtime: Runtime) -> None:
        self._name = name
        self._pause_seconds = pause_seconds
        self._runtime = runtime
        self._store = tessera.open("tessera.db")
        self._wakes = Client()
        self._address = f"demo.{name}"
        self._unsent = Path(f"{name}.unsent")

    def run(self) -> None:
        """Respond to wakes until killed. After a restart, only submit the result that was left over."""
        if self._unsent.exists():
            self._submit(*json.loads(self._unsent.read_text()))
            return
        inbox = Path(f"{self._name}.wakes").absolute()
        owner = {"pid": os.getpid(), "start": processes.started(os.getpid())}
        target = {"path": str(inbox)}
        self._wakes.call(
            "register", name=self._address, repos=[REPO], kind="file", target=target, owner=owner
        )
        inbox.touch()
        with inbox.open() as file:
            while True:
                for message_id in mentioned(file.read()):
                    self._take_turn(message_id)
                self._runtime.sleep(POLL_SECONDS)

    def _take_turn(self, message_id: str) -> None:
        wake = self._wakes.call("message", message_id=message_id)["message"]
        self._wakes.call(
            "activity", event="prompt", endpoint_id=wake["endpoint_id"], message_ids=[message_id]
        )
        if wake["provenance"] == "message":
            self._write_report()
        else:
            self._print("is woken, because a task can be claimed")
            while lease := self._store.claim(QUEUE, self._name):
                self._count(lease)
        self._wakes.call("activity", event="stop", endpoint_id=wake["endpoint_id"])

    def _count(self, lease: models.Lease) -> None:
        task_id = lease.task_id
        token = lease.fencing_token
        words = len(lease.brief["text"].split())
        self._print(f"wins the lease on {task_id}, with fencing token {token}")
        if (task_id, token) == (STUCK_TASK, 1):
            self._unsent.write_text(json.dumps([task_id, token, words]))
            signal.pause()
        while True:
            record = self._store.get_record(*RECORD)
            with suppress(VersionConflict):  # another agent was faster
                saved = self._store.put_record(*RECORD, record.value | {task_id: words}, record.version)
                break
        self._print(f"adds {words} words to the shared record, as version {saved.version}")
        if self._submit(task_id, token, words) and task_id == STUCK_TASK:
            self._ask_for_report()

    def _submit(self, task_id: str, token: int, output: object) -> bool:
        try:
            receipt = self._store.submit(task_id, token, output, f"{task_id}:{token}")
        except StaleLease as error:
            self._print(f"submits {task_id} late, with token {token}, and is refused: {error.code}")
            return False
        self._print(f"submits {task_id}, and gets the receipt {receipt.sha256[:12]}")
        return True

    def _ask_for_report(self) -> None:
        (peer,) = (
            path.stem
            for path in Path().glob("*.wakes")
            if path.stem != self._name and not path.with_suffix(".unsent").exists()
        )
        self._print(f"sends mail to {peer}")
        send = ["message", "send", peer, "--as", self._address, "--wake", "-m", "Please write the report."]
        subprocess.run([sys.executable, "-m", "tessera", *send], stdout=subprocess.DEVNULL, check=True)  # noqa: S603

    def _write_report(self) -> None:
        with messages.open("mail") as mail:
            (message,) = mail.ls(self._address, include_body=True)
        self._print(f"is woken by the mail: {str(message.body).strip()!r}")
        claim = self._store.claim_next(LITE_QUEUE, f"agt_{self._name}", message.filename)
        if isinstance(claim, models.Claimed):
            self._print(
                f"claims {claim.task_id}, with entry {claim.proof.sequence_number} of a local log as proof"
            )
            self._submit(claim.task_id, claim.fencing_token, self._store.get_record(*RECORD).value)

    def _print(self, text: str) -> None:
        os.write(sys.stdout.fileno(), f"  {self._name} {text}\n".encode())  # one write, so lines never mix
        self._runtime.sleep(self._pause_seconds)


if __name__ == "__main__":
    QueueAgent(sys.argv[1], float(sys.argv[2]), real_runtime()).run()
