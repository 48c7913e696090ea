"""Workers of version 0.5 and of this version take turns on one history, through a service."""

import os
import subprocess
import sys

import pytest

import tessera
from tests.service.running import serving
from tests.support.last_release import released_source

pytestmark = pytest.mark.costly


WORKER = """
import os, sys, tessera

app = tessera.App(queue="q")

def finish(row, key=None):
    print(row)

@app.task(**dict.fromkeys(sys.argv[1:], True))
def flow(context):
    request = "fixed"
    context.step("trace", lambda: len(request))
    context.step("log in", finish, "login", os.environ["SERVICE_KEY"])
    for row in os.environ["PENDING"]:
        context.options(key=row).step("finish", finish, row)
        context.options(key=row).approval(row)

flow.enqueue(task_id="t")
app.worker().run_once()
"""


@pytest.fixture(scope="module")
def old():
    return str(released_source("0781d31c"))


@pytest.fixture
def service(tmp_path):
    with serving(tmp_path) as service:
        yield service


def work(service, source, *options, **variables):
    """Run the task up to its next question, and answer that. Return the effects."""
    env = {
        "TESSERA_STORE": f"http://127.0.0.1:{service.port}",
        "TESSERA_KEY": service.admin,
        "PYTHONPATH": source,
    }
    env |= {"SERVICE_KEY": "first", "PENDING": "abc", **variables}
    output = subprocess.check_output(
        [sys.executable, "-c", WORKER, *options], env=os.environ | env, text=True
    )
    with tessera.open(str(service.store)) as store:
        (question,) = store.questions(open=True).questions
        store.answer(question.question_id, True)
        return output.split()


def test_an_old_worker_continues_a_history(service, old):
    assert work(service, "") == ["login", "a"]
    assert work(service, "") == ["b"]
    assert work(service, old) == ["c"]


@pytest.mark.parametrize(
    ("option", "change"), [("rerun_changed", {"PENDING": "bc"}), ("reuse_changed", {"SERVICE_KEY": "second"})]
)
def test_a_declaration_continues_an_old_history(service, old, option, change):
    assert work(service, old) == ["login", "a"]
    assert work(service, "", option, **change) == ["b"]
