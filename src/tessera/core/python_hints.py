"""Errors for guessed names in the `tessera` package, with the shortest programs that use the right ones."""

from collections.abc import Collection
from importlib.util import find_spec
from types import FrameType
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


def unknown_name(name: str, known: Collection[str], caller: FrameType | None) -> AttributeError | ImportError:
    """Return the error for `tessera.NAME` or `from tessera import NAME`, with the name to use instead."""
    problem = f"module 'tessera' has no attribute {name!r}"
    if name.startswith("_") or not name.isidentifier() or find_spec(f"tessera.{name}"):
        return AttributeError(problem)  # an import statement then loads the submodule
    from tessera.core.synonyms import meanings

    meant = next((meaning.name for meaning in meanings(name) if meaning.name in known), None)
    if meant is None:
        return AttributeError(problem)
    advice = f"use tessera.{meant}"
    if example := {"open": QUEUE, "App": PIPELINE}.get(meant):
        advice += f", as in:\n\n{example}\n"
    if _is_import_statement(caller):  # it would discard an AttributeError's message
        return ImportError(f"cannot import name {name!r} from 'tessera': {advice}", name="tessera")
    return AttributeError(f"{problem}: {advice}")


def _is_import_statement(caller: FrameType | None) -> bool:
    """Return False for `getattr`, and for `__import__`, whose `fromlist` may have names that do not exist."""
    from dis import opname

    if caller is None or caller.f_back is None or caller.f_code.co_name != "_handle_fromlist":
        return False
    importer = caller.f_back
    return opname[importer.f_code.co_code[importer.f_lasti]] == "IMPORT_NAME"
