"""A Django project needs no extra code to start a worker, to test its tasks or to mount the service."""

import re

import pytest

from tests.durable.web_apps.projects import copy_from_guide, django_project, run

JOBS = """
from django.contrib.auth.models import Group, User
from django.db import connection, transaction
import tessera

app = tessera.App()

def add_group(name: str) -> None:
    with transaction.atomic():
        Group.objects.create(name=name)
        count.options(connection=connection).enqueue()

@app.task
def welcome(context, user_id: int) -> str:
    name = context.step("read", lambda: User.objects.get(pk=user_id).username)
    context.step("write", add_group, name)
    context.sleep(60)
    return name

@app.task
async def count(context) -> int:
    return await context.step("count", lambda: User.objects.acount())
"""
TESTS = """
from asgiref.sync import sync_to_async
from django.contrib.auth.models import Group, User
from django.db import connection, transaction
from django.test import TransactionTestCase
from jobs import app, count, welcome
from test_sign_up import TasksTestCase
from tessera.errors import IdempotencyConflict
from tessera.testing import capture_tasks, run_task

@transaction.atomic
def sign_up(name, **options):
    return welcome.options(connection=connection, **options).enqueue(User.objects.create(username=name).pk)

class Cases:
    def test_rollback(self):
        with transaction.atomic():
            sign_up("Gone", task_id="a")
            transaction.set_rollback(True)
        sign_up("Ann", task_id="a")
        with self.assertRaises(IdempotencyConflict):
            sign_up("Other", task_id="a")
        assert sign_up("Bob").state() == "ready"
        run = self.tasks.run(check_replay="every_step")
        assert (run.result, run.doubts) == (["Ann", "Bob"], [])
        assert [count.handle(each.task_id).result(0) for each in run.enqueued] == [2, 2]
        assert Group.objects.count() == 2
        assert self.tasks.enqueued == []

    def test_run_task(self):
        user = User.objects.create(username="Ann")
        assert run_task(welcome.options(connection=connection), user.pk).result == "Ann"

    def test_a_step_closes_its_connection(self):
        sign_up("Ann")
        self.tasks.run(fake_steps={"write": lambda name: connection.close()})
        assert User.objects.count() == 1

    def test_failure(self):
        sign_up("Ann")
        welcome.enqueue(0)
        with self.assertRaises(User.DoesNotExist):
            self.tasks.run()

    async def test_async(self):
        await sync_to_async(sign_up)("Ann")
        assert (await self.tasks.run_async()).result == ["Ann"]

class RolledBack(Cases, TasksTestCase):
    @classmethod
    def setUpTestData(cls):
        count.enqueue()

class Committed(Cases, TransactionTestCase):
    def setUp(self):
        self.tasks = self.enterContext(capture_tasks(app))
"""


@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_the_guides_tests(tmp_path, dsn, engine):
    django_project(tmp_path, dsn if engine == "postgres" else None, jobs=JOBS, test_more=TESTS)
    copy_from_guide("web-apps.md", "views.py", tmp_path)
    copy_from_guide("testing.md", "test_sign_up.py", tmp_path)
    assert "Ran 11 tests" in run(tmp_path, "python manage.py test --noinput", TESSERA_STORE="real.db")
    assert not (tmp_path / "real.db").exists()


LATE_IMPORT = """
import tessera

app = tessera.App()

@app.task
def count() -> int:
    from django.contrib.auth.models import User
    return User.objects.count()
"""
WAIT = """
import contextlib, jobs, tessera.durable.handle
tessera.durable.handle.UNCLAIMED_SECONDS = 0
with contextlib.suppress(TimeoutError):
    print("result", jobs.count.enqueue(task_id="a").result(0))
"""


@pytest.mark.parametrize(
    ("jobs", "variables"),
    [(JOBS, {}), (LATE_IMPORT, {"DJANGO_SETTINGS_MODULE": "shop.settings"})],
    ids=["early import", "late import"],
)
def test_the_hint_starts_a_worker(tmp_path, jobs, variables):
    django_project(tmp_path, jobs=jobs, wait=WAIT)
    wait = "python manage.py shell -c 'import wait'"
    hint = re.search("Start one with: (.*)", run(tmp_path, f"python manage.py migrate; {wait}"))[1]
    assert "result 0" in run(tmp_path, f"{hint} --drain; {wait}", **variables)


LATE_SETUP = """
import os, django, tessera

app = tessera.App()

@app.task
def set_up() -> None:
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "production")
    django.setup()
"""


def test_a_task_may_choose_the_settings(tmp_path):
    django_project(tmp_path, jobs=LATE_SETUP, production="open('live', 'w').close()")
    run(tmp_path, "python -c 'import jobs; jobs.set_up.enqueue()'; tessera work jobs:app --drain")
    assert (tmp_path / "live").exists()


WORKER = """
import os, django
os.environ.setdefault("DJANGO_SETTINGS_MODULE", "production")
django.setup()
from jobs import app
"""


def test_other_settings_than_the_default_are_kept(tmp_path):
    django_project(
        tmp_path, jobs=JOBS, worker=WORKER, production="from shop.settings import *; print('LIVE')"
    )
    assert "LIVE" in run(tmp_path, "tessera work worker:app --drain")
    assert "LIVE" in run(tmp_path, "tessera work jobs:app --drain", DJANGO_SETTINGS_MODULE="production")


MOUNT = """
from shop.asgi import application
from starlette.testclient import TestClient
import tessera

with TestClient(tessera.asgi_app().beside(application), "http://localhost") as http:
    paths = "/admin/login/", "/tessera/healthz", "/tessera/v1/queues", "/tesserae"
    assert [http.get(path).status_code for path in paths] == [200, 200, 401, 404]
"""


def test_the_mount(tmp_path):
    django_project(tmp_path, mount=MOUNT)
    run(tmp_path, "python mount.py")
