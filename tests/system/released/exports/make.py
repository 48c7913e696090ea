"""Write an export that needs a given format, with a checkout of a release that could write it:

    PYTHONPATH=CHECKOUT/src python tests/system/released/exports/make.py FORMAT

Formats 3 and 4 are from 3f1cb8f7, 6 is from 0781d31c, and 8 is from 6074eea0.
"""

import json
import sys
import tempfile
from pathlib import Path

import tessera

OPTIONS = {6: {"labels": {"tenant": "acme"}}, 8: {"sender": "pc.api-claude-1"}}


def export(store, number):
    """Return the export of a task that was interrupted, with the data of each format up to `number`."""
    store.define_queue("q")
    store.enqueue(queue="q", kind="k", brief={}, task_id="t", **OPTIONS.get(number, {}))
    token = store.claim("q", "w").fencing_token
    store.append_transcript("t", token, 1, [{"kind": "message", "text": "naïve 🙂"}])
    if number >= 4:
        store.record_steps("t", token, [{"key": "fetch", "name": "fetch", "output": [1, 2]}])
    store.release("t", token)
    return list(store.export())


def main(number):
    with tempfile.TemporaryDirectory() as directory, tessera.open(f"{directory}/store.db") as store:
        lines = export(store, number)
    assert lines[0]["format"] == number, lines[0]
    Path(__file__).with_name(f"{number}.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines))


if __name__ == "__main__":
    main(int(sys.argv[1]))
