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
from unittest import mock

import tessera

STORE = ".git/tessera/tessera.db"
FIRST_KEY = "the-first-value-of-this-key"


def answer_and_continue(store):
    """Run a pipeline up to its next question. It captures a random value: a doubt up to 0.8, else a stop."""
    with closing(tessera.App(STORE, queue="flows")) as app:

        @app.task
        def flow(context):
            request = os.urandom(4).hex()
            version = context.step("trace", lambda: request and tessera.__version__)
            context.approval("First?")
            context.approval("Second?")
            return version

        flow.options(task_id="flow").enqueue()
        for question in store.questions(queue="flows", open=True).questions:
            store.answer(question.question_id, True)
        app.worker().run_once()


def continue_report(store, key):
    """Like `answer_and_continue`, for a pipeline whose step also returns a secret from the environment."""
    with closing(tessera.App(STORE, queue="reports")) as app, mock.patch.dict(os.environ, REPORT_API_KEY=key):

        @app.task
        def report(context):
            request = os.urandom(4).hex()
            recorded = context.step("key", lambda: request and os.environ["REPORT_API_KEY"])
            context.approval("First?")
            context.approval("Second?")
            return recorded == os.environ["REPORT_API_KEY"]

        report.options(task_id="report").enqueue()
        for question in store.questions(queue="reports", open=True).questions:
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
        assert store.task("flow").state == "dead"
        store.enqueue("jobs", "Review it", sender="pc.api-claude-1", recipient="codex", task_id="sent")
        continue_report(store, FIRST_KEY)
        continue_report(store, FIRST_KEY)
        store.requeue("report", on_change="reuse")
        continue_report(store, FIRST_KEY)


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
