"""Create an archive of a team that was stopped during its work, with a checkout of the release:

PYTHONPATH=CHECKOUT/src python -m tests.system.released.started.make
"""

import json
import re
import shutil
import tarfile
import tempfile
from pathlib import Path

import tessera
from tests.system.released.started.repository import Repository

SETTINGS = """\
[[agents]]
name = "scripted"
program = "scripted-agent"
queue = "tasks"
count = 2

[sandbox]
enabled = false

[landing]
check = "python3 -B -m unittest"

[review]
by_default = false
"""
TESTS = """\
import os, unittest

class Files(unittest.TestCase):
    def test_readme(self):
        self.assertTrue(os.path.exists("README"))

    def test_known_failure(self):
        self.assertTrue(os.path.exists("missing"))
"""


def delegate(lead):
    """Bring a task into each stage, and return their ids."""
    ids = {"landed": lead.change("write landed landed", title="Landed")}
    lead.result(ids["landed"])
    ids["asking"] = lead.change("write asking asking", title="Asking", ask_user=True)
    ids["needing"] = lead.change("sh cp asking needing", title="Needing", needs=[ids["asking"]])
    lead.until(ids["asking"], "waits for the user's answer")
    ids["changing"] = lead.change("write changing changing", "await go", title="Changing")
    ids["reading"] = lead.start("await go", "say Looked")
    lead.until(ids["changing"], "is working")
    lead.until(ids["reading"], "is working")
    return ids


def delegate_choices(lead):
    """Bring two attempts and a change with a branch of its own before the user, and return their ids."""
    text = "Attempt\nsh n=${TESSERA_TASK_ID##*-}; echo $n > attempt-$n"
    response = lead.call("delegate", text=text, worktree="change", attempts=["scripted", "scripted"])
    dropped, picked = re.search(r"elegated as (.+)\.", response)[1].split(", ")
    branched = lead.change("write branched branched", title="Branched", branch="topic", ask_user=True)
    ids = {"dropped": dropped, "picked": picked, "branched": branched}
    for task_id in ids.values():
        lead.until(task_id, "waits for the user's answer")
    return ids


def record(directory):
    repository = Repository(directory)
    repository.path.mkdir()
    (directory / "sessions").mkdir()
    (repository.path / "README").write_text("A project.\n")
    (repository.path / "swarm.toml").write_text(SETTINGS)
    (repository.path / "test_files.py").write_text(TESTS)
    repository.git("init", "--quiet", "--initial-branch=main", "--template=")
    repository.git("add", ".")
    repository.git("commit", "--quiet", "--message", "Begin")
    with repository.team() as team:
        repository.run("team", "claude", "--yes")
        repository.run("team", "--accept-failures")
        lead = team.lead()
        (directory / "tasks.json").write_text(json.dumps(delegate_choices(lead) | delegate(lead)))
        repository.run("down")
        team.records.stopped.unlink()  # so that the test needs no new consent
    shutil.rmtree(team.home)
    (directory / "folder.txt").write_text(str(directory))


def main():
    with tempfile.TemporaryDirectory() as directory:
        record(Path(directory))
        with tarfile.open(Path(__file__).with_name(f"{tessera.__version__}.tar.xz"), "w:xz") as archive:
            archive.add(directory, ".")


if __name__ == "__main__":
    main()
