"""The offline model, and a loader for the manual's code."""

import asyncio
import importlib.util
import sys
from http.server import ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from unittest.mock import Mock, patch

import openai
import pytest

from examples.offline_model import Completions
from tessera.durable.stored import custom
from tests.system.manual.blocks import as_task, block, declarations
from tests.system.manual.patterns import CHAT, REFERENCE, TUTORIAL

STAND_INS = Path(__file__).with_name("stand_ins.py").read_text()
IMPORTABLE = {"reviews": TUTORIAL, "chats": CHAT.page}


class WithRequestId(Completions):
    def end_headers(self):
        self.send_header("x-request-id", "request-1")
        super().end_headers()


@pytest.fixture
def model(monkeypatch):
    """Serve the offline model, and close the clients that the test has created."""
    clients = []

    def track(kind):
        create = kind.__init__

        def tracked(client, **options):
            create(client, **options)
            clients.append(client)

        monkeypatch.setattr(kind, "__init__", tracked)

    monkeypatch.setattr("ssl.SSLContext.load_verify_locations", Mock())  # slow, and unused without TLS
    track(openai.OpenAI)
    track(openai.AsyncOpenAI)
    with ThreadingHTTPServer(("127.0.0.1", 0), WithRequestId) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setenv("OPENAI_BASE_URL", f"http://127.0.0.1:{server.server_port}/v1")
        monkeypatch.setenv("OPENAI_API_KEY", "unused")
        yield server
        server.shutdown()
    for client in clients:
        if closing := client.close():
            asyncio.run(closing)


@pytest.fixture
def import_source(model, tmp_path, monkeypatch):
    """A function that saves source code as a module, and imports it for the duration of the test."""
    monkeypatch.chdir(tmp_path)

    def import_source(name, source):
        path = tmp_path / f"{name}.py"
        path.write_text(source, encoding="utf-8")
        spec = importlib.util.spec_from_file_location(name, path)
        module = importlib.util.module_from_spec(spec)
        monkeypatch.setitem(sys.modules, name, module)
        spec.loader.exec_module(module)
        return module

    return import_source


@pytest.fixture
def load(import_source, monkeypatch):
    """A function that imports a pattern, and returns its task."""

    def load(pattern):
        source = source_of(pattern)
        for name, page in IMPORTABLE.items():
            if f"from {name} import" in source:
                import_source(name, block(page, f"# {name}.py"))
        if "from django" in source:  # its settings are global, so the real one runs in tests/system/pages
            django = Mock(**{"User.objects.get.return_value.username": "Ann"})
            monkeypatch.setitem(sys.modules, "django.contrib.auth.models", django)
            monkeypatch.setitem(sys.modules, "django.db", django)
        return getattr(import_source("printed", source), pattern.call[0] if pattern.call else "fragment")

    with patch.dict(custom.registered):
        yield load


def source_of(pattern):
    text = block(pattern.page, pattern.phrase)
    assert pattern.edit[0] in text
    text = text.replace(*pattern.edit)
    if not pattern.call:
        return "\n".join([STAND_INS, pattern.setup, as_task(text, pattern.before, pattern.returns)])
    stand_ins = STAND_INS if pattern.page == REFERENCE else ""
    earlier = declarations(block(pattern.page, pattern.follows)) if pattern.follows else ""
    return "\n".join([stand_ins, pattern.setup, earlier, declarations(text)])
