"""The web UI in a browser, under a path, under a host name, and beside other services."""

import sys
import threading
from contextlib import closing, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx
from playwright.sync_api import expect

from tests.server.browser.conftest import HOST_NAME, WAIT_MS, sign_in
from tests.server.mounted import MOUNTED
from tests.server.pages.ui_client import parked
from tests.server.running import serving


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
        page.goto(f"http://127.0.0.1:{proxy.server_port}/tessera/work", wait_until="commit")
        parked(service, service.queue("asking"), "Under a path?")
        expect(page.get_by_text("Under a path?").first).to_be_visible()
        page.close()
        proxy.shutdown()

    assert any("/admin/live" in path for path in paths)
    assert [path for path in paths if not path.startswith("/tessera/")] == []


def test_another_server_on_the_host_gets_no_access(service, open_page):
    """It receives the cookie, but not the session's path. Plain links still work in the browser."""
    received = []

    class Neighbour(BaseHTTPRequestHandler):
        def do_GET(self):
            received.append(self.headers)
            self.send_response_only(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            # Otherwise a desktop browser requests /favicon.ico, when this server is already closing.
            self.wfile.write(b'<link rel="icon" href="data:,">')

    page = open_page("/admin")
    sign_in(page, service.admin)
    secret = page.url.split("/")[3]
    with ThreadingHTTPServer(("127.0.0.1", 0), Neighbour) as neighbour:
        threading.Thread(target=neighbour.serve_forever, daemon=True).start()
        with page.expect_navigation():
            page.evaluate(f"location.assign('http://127.0.0.1:{neighbour.server_port}/')")
        neighbour.shutdown()

    headers = {"cookie": received[0]["cookie"]}
    with httpx.Client(base_url=f"http://127.0.0.1:{service.port}", headers=headers, verify=False) as http:
        for path in ("/", "/admin/keys", "/admin/live", "/work", f"/~{'0' * 20}/admin"):
            response = http.get(path)
            assert response.status_code == 401
            assert secret not in f"{response.text} {response.headers}"
        assert http.post("/admin/sign-out", data={"form": ""}).status_code == 401
        assert http.get(f"/{secret}/admin/keys").status_code == 200
    assert secret not in str(received[0]) + service.log.read_text()
    for link in ("/admin/tasks?state=dead", f"/~{'0' * 20}/admin/tasks?state=dead"):
        page.goto(link, wait_until="commit")
        expect(page).to_have_url(f"/{secret}/admin/tasks?state=dead")
        page.get_by_role("button", name="Sign out").wait_for()


# The service believes that other machines can reach it, but listens on loopback.
ON_EVERY_ADDRESS = """
from tessera.cli.main import main
from tessera.server import lifecycle
bind = lifecycle._listener
lifecycle._listener = lambda host, port: bind("127.0.0.1", port)
main()
"""


def test_two_services_on_one_host_name_without_tls(service, browser, tmp_path):
    program = [sys.executable, "-c", ON_EVERY_ADDRESS, "serve", "--host", "0.0.0.0", "--insecure"]
    with serving(tmp_path, program=program) as other, browser.new_page() as page:
        page.set_default_timeout(WAIT_MS)
        for each in (other, service):
            page.goto(f"http://{HOST_NAME}:{each.port}/admin")
            sign_in(page, each.admin)

        for each in (other, service):
            page.goto(f"http://{HOST_NAME}:{each.port}/work", wait_until="commit")
            expect(page.get_by_role("button", name="Sign out")).to_be_visible()


def test_two_mounts_in_one_application(open_page, tmp_path):
    with serving(tmp_path, program=MOUNTED) as host:
        url = f"http://127.0.0.1:{host.port}"
        page = open_page(f"{url}/tools/tessera/admin")
        sign_in(page, host.admin)
        page.goto(f"{url}/admin")
        sign_in(page, host.admin)

        page.goto(f"{url}/tools/tessera/work", wait_until="commit")
        page.get_by_role("button", name="Sign out").wait_for()
        parked(host, host.queue("asking"), "In FastAPI?")

        expect(page.get_by_text("In FastAPI?").first).to_be_visible()
        assert page.url.startswith(f"{url}/tools/tessera/")
        page.close()
