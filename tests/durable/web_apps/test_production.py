"""Django under Gunicorn, with its pool and PgBouncer, loses nothing in a database restart or a deployment."""

import os
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

import httpx
import psycopg

import tessera
from conformance.backends.pgbouncer import pgbouncer
from tessera.core.states import ENDED
from tessera.testing.postgres import Server
from tests.durable.web_apps.projects import PROGRAMS, django_project, environment, run
from tests.support.waiting import until

ORDERS = 500
JOBS = """
import os, pathlib, time
from django.db import transaction
from orders.models import Order, Stage
import tessera

app = tessera.App(queue="shop", backoff_base_seconds=1, backoff_cap_seconds=2)

@transaction.atomic
def reserve(number: int) -> None:
    Stage.objects.get_or_create(order=Order.objects.get(pk=number), name="reserved")

async def ship(number: int) -> None:
    defaults = {"release": os.environ["RELEASE"]}
    await Stage.objects.aget_or_create(order_id=number, name="shipped", defaults=defaults)

def pack(number: int) -> None:
    while pathlib.Path(f"hold-{number}").exists():
        pathlib.Path(f"held-{number}").touch()
        time.sleep(0.1)

@app.task(retries=19)
async def fulfil(context, number: int) -> None:
    await context.step("reserve", reserve, number)
    await context.step("pack", pack, number)
    await context.step("ship", ship, number)
"""
MODELS = """
from django.db import models

class Order(models.Model):
    pass

class Stage(models.Model):
    order = models.ForeignKey(Order, models.CASCADE)
    name = models.TextField()
    release = models.TextField()

    class Meta:
        unique_together = ["order", "name"]
"""
URLS = """
from django.db import connection, transaction
from django.http import HttpResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
from orders.jobs import fulfil
from orders.models import Order

@csrf_exempt
@transaction.atomic
def order(request, number):
    _, is_new = Order.objects.get_or_create(pk=number)
    if is_new:
        fulfil.options(connection=connection).enqueue(number)
    return HttpResponse()

urlpatterns = [path("orders/<int:number>", order)]
"""


def create_project(directory, url):
    django_project(directory, url)
    (directory / "orders").mkdir()
    files = {"orders/__init__": "", "orders/jobs": JOBS, "orders/models": MODELS, "shop/urls": URLS}
    for name, text in files.items():
        (directory / f"{name}.py").write_text(text)
    with (directory / "shop/settings.py").open("a") as settings:
        settings.write("INSTALLED_APPS += ['orders']\nDEBUG = False\nALLOWED_HOSTS = ['127.0.0.1']\n")
    run(directory, "python manage.py migrate --run-syncdb")


@contextmanager
def started(command, **options):
    program, *arguments = command.split()
    with subprocess.Popen([PROGRAMS / program, *arguments], start_new_session=True, **options) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


def scalar(dsn, sql):
    with suppress(psycopg.errors.UndefinedTable), psycopg.connect(dsn) as db:
        return db.execute(sql).fetchone()[0]


def place(http, number):
    with suppress(httpx.TransportError):
        return http.post(f"/orders/{number}", headers={"connection": "close"}).is_success


def test_500_orders_through_a_restart_and_a_deployment(tmp_path, new_interpreters):
    with ExitStack() as stack:
        server = stack.enter_context(Server())
        pooled = stack.enter_context(pgbouncer(server.dsn, server_round_robin=0))  # its default
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        clients = stack.enter_context(ThreadPoolExecutor(30))
        site = f"http://127.0.0.1:{listener.getsockname()[1]}"
        http = stack.enter_context(httpx.Client(base_url=site, timeout=120, verify=False, trust_env=False))
        query = partial(scalar, server.dsn)

        def deploy(release):
            env = environment(TESSERA_STORE=f"{pooled}&schema=tessera", RELEASE=release, HOME=str(tmp_path))
            start = partial(started, cwd=tmp_path, env=env, pass_fds=[listener.fileno()])
            # Six pools of four connections exceed PgBouncer's 20.
            web = f"gunicorn shop.wsgi --preload -w 6 --threads 5 --timeout 0 -b fd://{listener.fileno()}"
            return [stack.enter_context(start(each)) for each in (web, "tessera work orders.jobs:app")]

        @contextmanager
        def under_load(numbers):
            """Place orders until they succeed. The block starts once the first is between its two writes."""
            hold = tmp_path / f"hold-{numbers[0]}"
            hold.touch()
            placed = clients.map(lambda number: until(partial(place, http, number)), numbers)
            until((tmp_path / f"held-{numbers[0]}").exists)
            yield
            hold.unlink()
            list(placed)

        create_project(tmp_path, pooled)
        old = deploy("old")
        until(lambda: query("select count(*) from tessera.records where key = 'shop.fulfil'"))
        assert all(clients.map(partial(place, http), range(100)))  # none needs a second try
        with under_load(range(100, 300)):
            server.end()
            server.start()
        with under_load(range(300, ORDERS)):
            deploy("new")
            for process in old:
                assert process.poll() is None
                process.terminate()
        for process in old:
            process.wait(120)

        with tessera.open(f"{server.dsn}&schema=tessera") as store:
            until(
                lambda: query(f"select count(*) from tessera.tasks where state in {tuple(ENDED)}") >= ORDERS
            )
            assert [task.state for task in store.tasks(limit=1_000).tasks] == ["done"] * ORDERS
            assert store.verify().findings == []
        assert query("select count(*) from orders_order") == ORDERS
        assert query("select count(*) from orders_stage") == 2 * ORDERS
        assert query("select count(distinct release) from orders_stage where name = 'shipped'") == 2
