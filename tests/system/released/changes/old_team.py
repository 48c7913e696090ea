"""Store changes as versions up to 0.9 did, with the operations that their workers used."""

from contextlib import closing

import tessera
from tessera.core.runtime import real_runtime
from tessera.storage.d1.database import Database
from tessera.storage.d1.migrate import statements_of
from tessera.storage.d1.statements import BoundStatement
from tessera.storage.dialects import migration_for_postgres, migration_for_sqlite
from tessera.storage.sqlite.migrate import MIGRATIONS
from tests.support import raw_sql

QUEUE, LANDINGS = "tasks", "tasks.landing"
BASE, LANDED = "b" * 40, "1" * 40


def execute(url, *statements):
    """Run SQL on a store of any engine."""
    if url.startswith("d1"):
        with closing(Database(url, real_runtime())) as database:
            database.run(list(map(BoundStatement, statements)))
        return
    with closing(raw_sql.connect(url)) as connection:
        for statement in statements:
            connection.execute(statement)


def migrate(url):
    """Repeat the migration that begins the conversion."""
    script = (MIGRATIONS / "0058_old_changes.sql").read_text()
    translate = migration_for_postgres if url.startswith("postgres") else migration_for_sqlite
    execute(url, *statements_of(translate(script)))


def upgraded(url):
    """Open a store as if its changes had just been written by 0.9."""
    migrate(url)
    return tessera.open(url)


def work_of(task_id):
    return {
        "branch": f"tessera/{task_id}/1",
        "commit": task_id.encode().hex().ljust(40, "0")[:40],
        "base": BASE,
    }


class OldTeam:
    """The workers of 0.9. A task can be started only while it is the first in its queue."""

    def __init__(self, store):
        self.store = store
        self._leases = {}
        store.define_queue(QUEUE, max_attempts=1)
        store.define_queue(LANDINGS, max_attempts=1)

    def add(self, task_id, brief=None, **fields):
        """Add a task, and start it."""
        self.store.enqueue(
            queue=QUEUE, kind="task", brief=brief or {"text": task_id}, task_id=task_id, **fields
        )
        return self.start(task_id)

    def start(self, task_id):
        lease = self.store.claim(self.store.task(task_id).queue, "old-worker")
        assert lease.task_id == task_id
        self._leases[task_id] = lease.fencing_token
        return task_id

    def token(self, task_id):
        return self._leases[task_id]

    def save(self, task_id, checkpoint):
        self.store.heartbeat(task_id, self.token(task_id), checkpoint=checkpoint)

    def submit(self, task_id, output):
        self.store.submit(task_id, self.token(task_id), output, task_id)

    def fail(self, task_id):
        self.store.submit(task_id, self.token(task_id), None, task_id, ok=False, error="it broke")

    def park(self, task_id, question, **fields):
        self.store.park(task_id, self.token(task_id), question, **fields)

    def enqueue_landing(self, task_id, prefix="land", **brief):
        landing = f"{prefix}:{task_id}"
        self.store.enqueue(
            queue=LANDINGS,
            kind="land",
            brief={"task": task_id, **brief},
            task_id=landing,
            depends_on=[task_id],
        )
        return landing

    def finish(self, task_id):
        """Submit an agent's work, and start its landing."""
        self.save(task_id, {"program": "scripted", "session": task_id})
        landing = self.enqueue_landing(task_id)
        self.submit(task_id, {"answer": f"Did {task_id}", "diff": "+x", **work_of(task_id)})
        return self.start(landing)

    def land(self, landing):
        self.submit(landing, {"landed": LANDED, "into": "main", "branch": "b"})

    def next_round(self, first, causes, /, **returned):
        """Add a round, and start it."""
        returned = work_of(first) | {"why": "Fix it", "times": len(causes), "task": first} | returned
        brief = {"text": first, "not_landed": {"causes": causes} | returned}
        return self.add(f"again{len(causes)}:{first}", brief)

    def send_back(self, landing, first, *causes, **returned):
        """End a landing with another round, and start that."""
        again = self.next_round(first, list(causes or ["merge-queue"]), **returned)
        self.submit(landing, {"sent_back_as": again, "branch": "b", "why": "Fix it", "landed": None})
        return again
