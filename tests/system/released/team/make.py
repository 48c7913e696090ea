"""Create an archive of a home directory with a joined repository, with a checkout of the release:

PYTHONPATH=CHECKOUT/src python -m tests.system.released.team.make
"""

import os
import shutil
import subprocess
import tarfile
import tempfile
from contextlib import chdir, closing
from pathlib import Path

import tessera

STORE = ".git/tessera/tessera.db"


def answer_and_continue(store):
    """Run a pipeline up to its next question. It captures a random value: a doubt in 0.8, and now a stop."""
    with closing(tessera.App(STORE, queue="flows")) as app:

        @app.task
        def flow(context):
            request = os.urandom(4).hex()
            version = context.step("trace", lambda: request and tessera.__version__)
            context.approval("First?")
            context.approval("Second?")
            return version

        flow.options(task_id="flow").enqueue()
        for question in store.questions(open=True).questions:
            store.answer(question.question_id, True)
        app.worker().run_once()


def set_up(home):
    env = {name: os.environ[name] for name in ("PATH", "PYTHONPATH")} | {"HOME": str(home)}
    subprocess.run(["git", "init", "--quiet", "--template="], check=True)
    for program in ("claude", "codex"):
        subprocess.run(
            ["tessera", "mcp", "install", program, "--queue", "jobs", "--yes"], env=env, check=True
        )
    for file in (home / ".claude.json", Path(".codex/config.toml")):  # omit this machine's path
        file.write_text(file.read_text().replace(shutil.which("tessera"), "/usr/local/bin/tessera"))
    with tessera.open(STORE) as store:
        store.enqueue(queue="jobs", kind="question", brief={"text": "Why?"}, task_id="open")
        answer_and_continue(store)
        answer_and_continue(store)
        assert store.doubts("flow").doubts or store.task("flow").state == "dead"
        if tessera.__version__ != "0.6.0":
            store.enqueue("jobs", "Review it", sender="pc.api-claude-1", recipient="codex", task_id="sent")


def main():
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        (home / "folder.txt").write_text(directory)
        (home / "api").mkdir()
        with chdir(home / "api"):
            set_up(home)
        with tarfile.open(Path(__file__).with_name(f"{tessera.__version__}.tar.xz"), "w:xz") as archive:
            archive.add(home, ".")


if __name__ == "__main__":
    main()
