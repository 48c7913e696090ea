"""A task of version 0.8 that may have lost a write stops once, as a restored backup shows in advance."""

import os
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from tests.support.last_release import released_source

pytestmark = pytest.mark.costly

SHOP = """
import os, sqlite3, tessera

app = tessera.App(queue="q")

def save(db):
    db.execute("insert into orders values (1)")
    if "COMMITS" in os.environ:
        db.commit()

@app.task
def order(context):
    with sqlite3.connect("shop.db") as db:
        context.step("save", save, db)
        context.receive()
        context.receive()
    return "finished"
"""


def run(*arguments, check=True, **variables):
    command = [sys.executable, "-m", "tessera", *arguments]
    return subprocess.run(
        command, env=os.environ | variables, text=True, capture_output=True, check=check
    ).stdout


@pytest.mark.parametrize(
    ("remedy", "orders"), [("retry t --rerun-changed", 1), ("retry t --reuse-changed", 0), ("dismiss", 0)]
)
def test_an_open_doubt_stops_the_task_once(tmp_path, monkeypatch, remedy, orders):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TESSERA_STORE", "store.db")
    (tmp_path / "shop.py").write_text(SHOP)
    with closing(sqlite3.connect("shop.db")) as db:
        db.execute("create table orders (id)")
    old = {"PYTHONPATH": str(released_source("993a5b6ec"))}
    script = "from shop import *; h = order.enqueue(task_id='t'); app.worker().run_once(); h.send(1)"
    subprocess.run([sys.executable, "-c", script], env=os.environ | old, check=True)
    run("backup", "backup.db", **old)
    run("restore", "backup.db", "--store", "copy.db")
    problem = "step 'save' left a database write uncommitted"
    assert problem in run("replay", "shop:app", "--store", "copy.db", check=False)

    if remedy == "dismiss":
        run("tasks", "doubts", "t", "--dismiss")
    else:
        run("work", "shop:app", "--once", check=False)
        assert problem in run("tasks", "show", "t", "--json")
        run(*remedy.split())
    run("work", "shop:app", "--once", COMMITS="1")
    subprocess.run([sys.executable, "-c", "from shop import *; order.handle('t').send(2)"], check=True)
    run("work", "shop:app", "--once", COMMITS="1")

    assert "finished" in run("results", "q")
    with closing(sqlite3.connect("shop.db")) as db:
        assert db.execute("select count(*) from orders").fetchone() == (orders,)
