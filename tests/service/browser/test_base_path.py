"""The web UI in a browser, behind a proxy that serves it under a path."""

import threading
from contextlib import closing, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from playwright.sync_api import expect

from tests.service.browser.conftest import sign_in
from tests.service.pages.ui_client import parked


def test_signing_in_and_live_updates(service, open_page):
    paths = []

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self):
            paths.append(self.path)
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            headers = {**self.headers, "X-Forwarded-Prefix": "/tessera"}
            with suppress(OSError), closing(HTTPConnection("127.0.0.1", service.port)) as upstream:
                upstream.request(self.command, self.path.removeprefix("/tessera"), body, headers)
                response = upstream.getresponse()
                self.send_response_only(response.status)
                for header in response.getheaders():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(response.read())

        def do_POST(self):
            self.do_GET()

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        page = open_page(f"http://127.0.0.1:{proxy.server_port}/tessera/work")
        sign_in(page, service.admin)
        parked(service, service.queue("asking"), "Under a path?")
        expect(page.get_by_text("Under a path?").first).to_be_visible()
        page.close()
        proxy.shutdown()

    assert any(path.startswith("/tessera/admin/live") for path in paths)
    assert [path for path in paths if not path.startswith("/tessera/")] == []
