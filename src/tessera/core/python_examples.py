"""The shortest complete programs, which errors show to someone who has guessed a name."""

from typing import Final

QUEUE: Final = """\
import tessera

with tessera.open("example.db") as store:
    store.define_queue("jobs")
    task_id = store.enqueue("jobs", "Summarise the Q3 report")
    lease = store.claim("jobs", worker="me")
    store.submit(lease.task_id, lease.fencing_token, "Sales rose.",
                 idempotency_key=lease.task_id)
    print(store.result(task_id))"""

PIPELINE: Final = """\
import tessera

app = tessera.App()

@app.task
async def shout(context: tessera.TaskContext, text: str) -> str:
    return await context.step("upper", str.upper, text)

if __name__ == "__main__":
    with app.background():
        print(shout.enqueue("hello").result())"""
