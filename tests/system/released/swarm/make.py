"""Create the archive, with a checkout of the release:

    PYTHONPATH=CHECKOUT/src:CHECKOUT python tests/system/released/swarm/make.py

It has the repository, the store and the public signing key. The state directory is not relocatable.
"""
# mypy: ignore-errors

import tarfile
import tempfile
from pathlib import Path

from workflow import app, flow

from tests.swarm.project import Project
from tests.swarm.shell_swarm import Swarm

LANDING = {"strategy": "squash", "gates": True, "check": "true"}
AGENT = r"""case $TESSERA_TASK_ID in
first | second) echo $TESSERA_TASK_ID > shared; echo "Wrote the $TESSERA_TASK_ID." ;;
again*:second) echo both > shared; echo Resolved. ;;
*held) rm -f tests/test_old.py; echo 'Deleted an obsolete test.' ;;
dependent) cp shared copy ;;
*) sed -n 's/^.*\$ echo/echo/p' | sort | tail -1 | sh ;;
esac"""


def main(directory: Path) -> None:
    project = Project(directory)
    swarm = Swarm(project)
    project.commit("agent.sh", AGENT)
    project.commit("tests/test_old.py", "def test_old():\n    assert 1 + 1 == 2")
    project.write_config({"command": "sh agent.sh", "model": "new"}, landing=LANDING)
    swarm.task("held")
    with app.using(project.store):
        flow.enqueue()
        for turn in range(4):
            if turn == 3:
                swarm.task("first")
                swarm.task("second")
            app.worker().run_once()
            swarm.work(LANDING, command="sh agent.sh", model="old")
            swarm.land(**LANDING)
        app.worker().run_once()
    swarm.task("dependent", depends_on=["second"])
    (directory / "key").write_text(project.run("signing-key"))
    project.store.close()
    with tarfile.open(Path(__file__).with_name("ce57eb98.tar.xz"), "w:xz") as archive:
        for name in ("project", "tessera.db", "key"):
            archive.add(directory / name, name)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
