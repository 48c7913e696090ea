"""A worker's failures, and the application's own lines, arrive where the application looks for them."""

import pytest

from tests.durable.web_apps.projects import django_project, run

JOBS = """
import logging
import httpx
import tessera

log = logging.getLogger("orders")
app = tessera.App()

@app.task(retries=0)
def charge():
    log.info("charging the card")
    httpx.Client(transport=httpx.MockTransport(lambda request: httpx.Response(200))).get("http://127.0.0.1/")
    raise ValueError("the card was declined")
"""
CONSOLE = {"console": {"class": "logging.StreamHandler"}}
SETTINGS = {
    "none": {},
    "root": {"version": 1, "handlers": CONSOLE, "root": {"handlers": ["console"], "level": "INFO"}},
    "only django": {"version": 1, "handlers": CONSOLE, "loggers": {"django": {"handlers": ["console"]}}},
    "only errors": {"version": 1, "handlers": CONSOLE, "root": {"handlers": ["console"], "level": "ERROR"}},
}


@pytest.mark.parametrize("name", SETTINGS)
def test_common_django_settings(tmp_path, name):
    django_project(tmp_path, jobs=JOBS)
    with (tmp_path / "shop/settings.py").open("a") as settings:
        settings.write(f"LOGGING = {SETTINGS[name]}\n")
    run(tmp_path, "python -c 'import jobs; jobs.charge.enqueue()'")

    printed = run(tmp_path, "tessera work jobs:app --drain", DJANGO_SETTINGS_MODULE="shop.settings")

    assert printed.count('raise ValueError("the card was declined")') == 1
    assert "attempt.py" not in printed
    assert ("charging the card" in printed) is (name != "only errors")
    assert ("HTTP Request" in printed) is (name == "root")
