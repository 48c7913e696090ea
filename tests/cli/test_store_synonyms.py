"""`--url`, `--server`, `--database` and `--db` choose the store only if their value names one."""

import shutil
import sqlite3
import threading
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

import tessera
from tests.server.running import serving

pytestmark = pytest.mark.costly

SYNONYMS = ["--url", "--server", "--database", "--db"]
TASK = ["enqueue", "jobs", "Summarise this page"]
KEY = "tessera_" + "A" * 43


@contextmanager
def website(status, body):
    """Serve one response at every path. Yield a page's URL, and the requests that have arrived."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            requests.append(f"{self.command} {self.headers}")
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def do_POST(self):
            self.do_GET()

        def log_message(self, *_):
            pass

    requests = []
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/blog/post", requests
        finally:
            server.shutdown()


@pytest.mark.parametrize(
    ("status", "body"),
    [(200, b"<html>"), (200, b'{"ok": true}'), (401, b'{"code": "unauthorized"}'), (404, b""), (500, b"")],
)
@pytest.mark.parametrize(
    "typed",
    [
        "enqueue jobs Summarise --url {}",
        "--server {} enqueue jobs Summarise",
        "--db={} add jobs Summarise",
        "work jobs --database {} -- cat",
        "mcp install claude --yes --url {}",
    ],
)
def test_another_server_gets_neither_the_key_nor_the_task(cli, typed, status, body):
    cli.env["TESSERA_KEY"] = KEY
    with website(status, body) as (url, requests):
        error = cli(*typed.format(url).split(), code=2).stderr

    assert "No such option" in error
    assert "use --store" in error
    [request] = requests
    assert request.startswith("GET")
    assert KEY not in request


@pytest.mark.parametrize("synonym", SYNONYMS)
@pytest.mark.parametrize(
    "value", ["orders", "example.com/post", "empty", "shop", "docs", "http://a/?b=c", ""]
)
def test_another_value_only_suggests_the_option(cli, store, synonym, value):
    Path("empty").touch()
    Path("docs").mkdir()
    with closing(sqlite3.connect("shop")) as shop:
        shop.execute("create table orders (id)")
    files = {path: path.stat().st_size for path in Path().iterdir()}

    assert "--store" in cli(*TASK, synonym, value, code=2).stderr

    assert {path: path.stat().st_size for path in Path().iterdir()} == files
    assert store.tasks("q").tasks == []


@pytest.mark.parametrize("value", ["new.db", "new.sqlite3", "NEW.SQLITE", "sqlite:///new", "existing"])
@pytest.mark.parametrize("is_first", [False, True])
def test_a_stores_path_works(cli, value, is_first):
    tessera.open("existing").close()
    words = ["--db", value, *TASK] if is_first else [*TASK, "--db", value]

    ran = cli(*words)

    with tessera.open(value) as store:
        assert store.task(ran.stdout.strip()).queue == "jobs"


def test_a_postgresql_url_works(cli, dsn):
    cli("queues", "define", "jobs", "--db", dsn)
    task_id = cli(*TASK, "--database", dsn).stdout.strip()
    with tessera.open(dsn) as store:
        assert store.task(task_id).queue == "jobs"


@pytest.mark.costly
def test_a_service_works_and_a_worker_waits_for_it(cli, tmp_path):
    directory = tmp_path / "service"
    directory.mkdir()
    with serving(directory) as service:
        url = f"http://127.0.0.1:{service.port}"
        cli.env["TESSERA_KEY"] = service.admin
        cli("--server", url, "queues", "define", "jobs")
        task_id = cli(*TASK, "--url", url).stdout.strip()

    with cli.process("work", "jobs", "--drain", "--url", url, "--", shutil.which("cat")) as worker:
        assert any("waiting for the store" in line for line in worker.stderr)
        with serving(directory, port=service.port):
            assert worker.wait() == 0
            assert cli.json("tasks", "show", task_id, "--server", url)["state"] == "done"


def test_the_option_itself_and_help_ask_no_server(cli):
    with website(404, b"") as (url, requests):
        cli("enqueue", "--url", url, "--help")
        assert requests == []
    cli(*TASK, "--store", "orders")


def test_a_synonym_does_not_override_the_option(cli):
    assert "No such option" in cli(*TASK, "--store", "one.db", "--db", "two.db", code=2).stderr
