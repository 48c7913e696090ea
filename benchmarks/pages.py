"""Time every page of the web UI on a store with a million finished tasks.

    python -m benchmarks.pages [TASKS] [PATH_PREFIX]

The store is cached under /var/tmp for a day. Each page is requested over HTTP with an admin key and with a
key for one queue. Every request has a new key, so nothing that is cached per key helps. The first request
also compiles the page's templates, once per process. The median of the repeats is compared with the goal of
300 ms. Exits 1 if a page is slow.
"""

from __future__ import annotations

import re
import ssl
import sys
import time
from contextlib import closing
from pathlib import Path
from statistics import median

import httpx

import tessera
from benchmarks import large_store
from benchmarks.http import RunningService, served
from tessera.server.pages import routes

GOAL_MS = 300
REPEATS = 3
TLS = ssl.create_default_context()  # shared, because creating one is slow
QUEUE = large_store.QUEUES[0]
# Query strings that make a page do different work.
PERIODS = ("within=1h", "within=30d")
VARIANTS = {
    "/admin/tasks": ("state=dead", "state=done", f"queue={QUEUE}", "text=document", "text=nowhere", *PERIODS),
    "/admin/charts": (
        *PERIODS,
        "within=1d&by=worker",
        "within=30d&by=worker",
        "within=30d&by=worker&order=slowest",
        "within=30d&by=model",
    ),
    "/admin/workers": (*PERIODS, "within=30d&sort=-median"),
    "/admin/queues": PERIODS,
    "/admin/queues/{queue}": PERIODS,
    "/admin/costs": PERIODS,
}


def catch_up(store: tessera.Tessera) -> None:
    """Count the store's history, and print how long that and the longest transaction took."""
    started = time.process_time()
    longest = 0.0
    counted = 0
    more = True
    while more:
        before = time.process_time()
        updated = store.update_statistics()
        longest = max(longest, time.process_time() - before)
        counted = counted + updated.counted
        more = updated.more
    seconds = time.process_time() - started
    print(f"counted {counted:,} events and jobs in {seconds:.1f} CPU s; longest page {longest * 1e3:.0f} ms")


def paths(store: tessera.Tessera) -> list[str]:
    """Return the URLs to request: every GET route with a page, with real ids."""
    question = store.questions(queue=QUEUE, open=True).questions[0]
    oldest, dead = (store.tasks(queue=QUEUE, state=state, limit=1).tasks[0] for state in ("done", "dead"))
    values = {
        "queue": [QUEUE],
        "question_id": [question.question_id],
        "task_id": [large_store.WORKFLOW, oldest.task_id, dead.task_id],
    }
    source = Path(routes.__file__).read_text(encoding="utf-8")
    found = []
    for template in re.findall(r'PageRoute\(\s*"(/\w[^"]*)",\s*get=', source):
        special = {"/work/tasks/": [question.task_id], "/admin/team/": [f"{large_store.TEAM}-1"]}
        ids = next((ids for prefix, ids in special.items() if template.startswith(prefix)), None)
        name = re.search(r"\{(\w+)\}", template)
        pages = [template]
        if name is not None:
            path = template.replace("{number}", "1")
            pages = [path.replace(name[0], value) for value in ids or values.get(name[1], ["none"])]
        for page in pages:
            found += [page, *(f"{page}?{query}" for query in VARIANTS.get(template, ()))]
    return found


def signed_in(service: RunningService, key: str) -> httpx.Client:
    """Return a client with a session for the web UI."""

    def keep_cookies(_: httpx.Response) -> None:
        for cookie in client.cookies.jar:
            cookie.secure = False  # browsers send Secure cookies to localhost even without TLS

    hooks = {"response": [keep_cookies]}
    client = httpx.Client(base_url=service.url, timeout=120, event_hooks=hooks, verify=TLS)
    fields = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', client.get("/admin").text))
    response = client.post("/admin/sign-in", data=fields | {"key": key})
    assert response.status_code == 303, (response.status_code, response.text)
    return client


def timed(service: RunningService, queues: list[str] | None, path: str) -> tuple[int, float, float]:
    """Request a page with a new key. Return the status, and the elapsed and CPU time in milliseconds."""
    with tessera.Client(service.url, service.key) as admin:
        key = admin.issue_key(scopes=["admin"], queues=queues).key
    with closing(signed_in(service, key)) as client:
        cpu = service.cpu_seconds()
        started = time.perf_counter()
        status = client.get(path).status_code
        return status, (time.perf_counter() - started) * 1e3, (service.cpu_seconds() - cpu) * 1e3


def main(size: str = "1000000", prefix: str = "/") -> None:
    """Print the times of each page for each key."""
    path = large_store.cached(int(size))
    with tessera.open(str(path)) as store:
        catch_up(store)
        urls = [url for url in paths(store) if url.startswith(prefix)]
    slow = 0
    with served(path) as service:
        for label, is_limited in (("admin key", False), ("key for one queue", True)):
            print(f"\n{label:72}status  first ms  repeat ms  CPU ms")
            for url in urls:
                own = [large_store.TEAM] if url.startswith("/admin/team") else [QUEUE]
                queues = own if is_limited else None
                status, first, _ = timed(service, queues, url)
                _, repeat, cpu = map(
                    median, zip(*(timed(service, queues, url) for _ in range(REPEATS)), strict=True)
                )
                is_slow = repeat > GOAL_MS or status >= 500 or status == 401
                slow += is_slow
                print(f"{url[:71]:72}{status:6}{first:10.0f}{repeat:11.0f}{cpu:8.0f}{'  SLOW' * is_slow}")
    sys.exit(f"{slow} requests missed the goal of {GOAL_MS} ms" if slow else 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
