"""Create an archive of a team whose changes have several tasks each, with a checkout of 0.9:

PYTHONPATH=CHECKOUT/src python -m tests.system.released.changes.make

Run it in that checkout, with a copy of this directory.
"""

import json
import shutil
import tarfile
import tempfile
from pathlib import Path

import tessera
from tests.support.waiting import until
from tests.system.released.started.repository import STORE, Repository

SETTINGS = """\
[[agents]]
name = "scripted"
program = "scripted-agent"
queue = "tasks"
count = 4

[sandbox]
enabled = false

[landing]
check = "test ! -e broken"

[review]
by_default = false
"""
ASKS = "waits for the user's answer"


def writes(name):
    """Return the steps that write a file, and record that an agent has done so."""
    return [f"sh echo {name} >> $SCRIPTED_SESSIONS/runs", f"write {name} {name}"]


def delegate(repository, lead, store):
    """Bring a change into each state, and return their ids."""
    ids = {}
    for name in ("followed", "following"):
        ids[name] = lead.change(*writes(name), title=name)
    ids["repaired"] = lead.change("write repaired repaired", "break broken", title="repaired")
    for name in ("asking", "redoing", "parked", "reviewed", "rejected", "cancelled", "taken"):
        ids[name] = lead.change(*writes(name), title=name, ask_user=True)
        lead.until(ids[name], ASKS)
    for name in ("followed", "following", "repaired"):
        lead.result(ids[name])

    def redo(name, *steps):
        lead.call("tell", task_id=ids[name], text="\n".join(["More", *steps]))

    def has_state(task_id, state):
        return any(task.task_id == task_id for task in store.tasks(state=state))

    repository.run("answer", ids["rejected"], "reject", "-m", "Not wanted")
    lead.call("cancel", task_id=ids["cancelled"], reason="Not now")
    repository.run("take-over", ids["taken"])
    redo("followed", *writes("followed-2"))
    redo("reviewed", *writes("reviewed-2"))
    redo("parked", *writes("parked-2"), "report need_input Which name?", "stop Asked", *writes("parked-3"))
    until(lambda: has_state(f"land:again1:{ids['followed']}", "done"), 120)
    until(lambda: has_state(f"land:again1:{ids['reviewed']}", "waiting"), 120)
    until(lambda: has_state(f"again1:{ids['parked']}", "waiting"), 120)
    for name in ("asking", "redoing", "repaired", "cancelled"):
        steps = f"sh cp {name} needs-{name}", "await go"
        ids[f"needs-{name}"] = lead.change(*steps, title=f"needs-{name}", needs=[ids[name]])
    for name in ("following", "redoing"):
        redo(
            name,
            *writes(f"{name}-2"),
            f"sh touch $SCRIPTED_SESSIONS/{name}",
            "await go",
            *writes(f"{name}-3"),
        )
        until((repository.path.parent / "sessions" / name).exists, 120)
    return ids


def record(directory):
    repository = Repository(directory)
    repository.path.mkdir()
    (directory / "sessions").mkdir()
    (repository.path / "swarm.toml").write_text(SETTINGS)
    repository.git("init", "--quiet", "--initial-branch=main", "--template=")
    repository.git("add", ".")
    repository.git("commit", "--quiet", "--message", "Begin")
    with repository.team() as team:
        repository.run("team", "claude", "--yes")
        with tessera.open(repository.path / STORE) as store:
            (directory / "tasks.json").write_text(json.dumps(delegate(repository, team.lead(), store)))
        repository.run("down")
        team.records.stopped.unlink()  # so that the test needs no new consent
    repository.run("export", "--output", str(directory / "export.jsonl"))
    shutil.rmtree(team.home)
    (directory / "folder.txt").write_text(str(directory))


def main():
    with tempfile.TemporaryDirectory() as directory:
        record(Path(directory))
        with tarfile.open(Path(__file__).with_name(f"{tessera.__version__}.tar.xz"), "w:xz") as archive:
            archive.add(directory, ".")


if __name__ == "__main__":
    main()
