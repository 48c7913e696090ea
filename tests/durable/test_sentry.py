"""Sentry's Django integration does not change when connections are released."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.external, pytest.mark.empty_database]
# Sentry patches Django for the rest of the process.
PROGRAM = """
import sys
import sentry_sdk
from django.db import connection, transaction
from sentry_sdk.integrations.django import DjangoIntegration

import tessera
from tessera.testing import run_task
from tests.durable.django_project import postgres_settings, project, query

class Outbox(sentry_sdk.transport.Transport):
    sent = b""

    def capture_envelope(self, envelope):
        Outbox.sent += envelope.serialize()

def read():
    with sentry_sdk.start_span(name="read"), transaction.atomic():
        return query("select 1")

app = tessera.App()

@app.task
def flow(context):
    context.step("read", read)
    return context.step("is released", lambda: connection.connection is None)

with project(postgres_settings(sys.argv[1], pool={"min_size": 1, "max_size": 1})):
    sentry_sdk.init(
        "http://key@127.0.0.1:1/1", transport=Outbox, traces_sample_rate=1, integrations=[DjangoIntegration()]
    )
    print(run_task(flow).result)
    sentry_sdk.flush()
    print(b"select 1" in Outbox.sent)
"""


def test_a_traced_query_does_not_keep_its_connection(dsn, request):
    command = [sys.executable, "-c", PROGRAM, dsn]
    assert subprocess.check_output(command, cwd=request.config.rootpath, text=True) == "True\nTrue\n"
