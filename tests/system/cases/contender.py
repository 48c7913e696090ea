"""A subprocess that competes for tasks.

For each line on stdin, it claims once from the queue `q` and prints the task id and token, or `nothing`.
"""

from __future__ import annotations

import sys

import tessera

if __name__ == "__main__":
    with tessera.open(sys.argv[1]) as store:
        store.counts()
        for line in sys.stdin:
            lease = store.claim("q", f"process {sys.argv[2]} {line.strip()}")
            response = "nothing" if lease is None else f"{lease.task_id} {lease.fencing_token}"
            sys.stdout.write(response + "\n")
            sys.stdout.flush()
