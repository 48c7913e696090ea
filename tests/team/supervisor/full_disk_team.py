"""Fill the disk that holds a team's repository and store, in a small file system at the given path."""

import sys
from contextlib import suppress
from pathlib import Path

import tessera
from tests.support.team.project import Project
from tests.support.team.started_team import Team
from tests.support.waiting import until
from tests.team.supervisor.surfaces import Surfaces


def fill(path):
    with suppress(OSError), path.open("ab", buffering=0) as file:
        while True:
            file.write(bytes(4_096))


def has_no_log(store):
    """The last connection deletes SQLite's log, but a killed process may hold its own a little longer."""
    with tessera.open(store) as opened:
        opened.counts()
    return not Path(f"{store}-wal").exists()


def main(directory):
    project = Project(directory)
    filler = directory / "filler"
    reason = f"The disk that holds {project.path} is full. Free some space."
    with Team(project) as team:
        team.set_up(landing={"check": "exit 0"})
        lead = team.lead()
        task_id = lead.change("await go", "write a a")
        lead.until(task_id, "is working")
        surfaces = Surfaces(team, lead)
        (team.sessions / "later").touch()

        fill(filler)
        (team.sessions / "later").rename(team.sessions / "go")
        until(lambda: fill(filler) or all(reason in text for text in surfaces.texts()), 120)
        filler.unlink()

        assert "It has landed" in lead.result(task_id)
        surfaces.until_none_says(reason)

    project.store.close()
    until(lambda: has_no_log(project.env["TESSERA_STORE"]))
    fill(filler)  # without any process, the store cannot even be opened
    assert reason in project.run("status", code=1)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
