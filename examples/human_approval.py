"""Human approval over HTTP: an agent parks its task, and a person with another API key resumes it.

python examples/human_approval.py
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1]))  # make `examples` importable from any directory

import tessera
from examples.serving import serving
from tessera.errors import Forbidden
from tessera.models import Lease
from tessera.worker import Context, Park, Worker

QUESTION = {  # JSON Schema for the answer; other input is rejected
    "type": "object",
    "properties": {"approved": {"type": "boolean"}, "note": {"type": "string"}},
    "required": ["approved"],
}
MAIL = {"to": "the team", "text": "We ship on Friday."}


def send(lease: Lease, context: Context) -> Any:
    """Park the task to request approval, then act on the answer once it is resumed."""
    if not lease.inputs:
        return Park(f"Send this to {lease.brief['to']}?", input_schema=QUESTION)
    return {"sent": lease.inputs[-1].input["approved"]}


def main(path: Path) -> None:
    """Issue API keys for the agent and the person, and connect both to the service."""
    # Both keys allow internal changes, but nothing with external effects.
    grant = {"queues": ["mail"], "effect_classes": ["write-internal"]}
    with tessera.open(str(path)) as owner:
        owner.define_queue("mail")
        keys = [owner.issue_key(name=name, **grant).key for name in ("agent", "person")]
        task_id = owner.enqueue(queue="mail", kind="send", effect_class="write-internal", brief=MAIL)

    with serving(path) as url, tessera.Client(url, keys[0]) as agent, tessera.Client(url, keys[1]) as person:
        worker = Worker("mail", agent, name="agent")
        worker.handles("send")(send)
        worker.run_once()
        print("The agent parked the task and is free for other work.")

        [parked] = [task for task in person.tasks(state="waiting").tasks if task.wait_reason == "input"]
        print(f"Waiting for approval: {parked.park_reason}")
        try:
            agent.resume(task_id, {"approved": True})
        except Forbidden as error:
            print(f"The agent cannot approve its own task: {error}.")
        person.resume(task_id, {"approved": True, "note": "after lunch"}, park=parked.parks)

        worker.run_once()
        [result] = person.results(task_id)
        action = "sent the mail" if result.output["sent"] else "did not send the mail"
        print(f"The agent resumed and {action}: the task is {person.task(task_id).state}.")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(Path(directory) / "store.db")
