"""A mock of the providers' OAuth servers, with single-use refresh tokens, in front of the scripted model.

It is the programs' HTTPS proxy, and answers every request itself with a certificate that the home trusts.
"""

from __future__ import annotations

import base64
import json
import re
import ssl
import time
from contextlib import suppress

import trustme

from tessera.agent_programs.opencode import OPENCODE
from tests.system.agents.homes import Home

FILES = {
    "claude": ".claude/.credentials.json",
    "codex": ".codex/auth.json",
    "opencode": ".local/share/opencode/auth.json",
}
HOSTS = ("platform.claude.com", "api.anthropic.com", "auth.openai.com", "chatgpt.com")
DAY_SECONDS = 86_400


class TokenServer:
    """Logs a home in to one program with dummy tokens. An access token works until the next one is saved.

    Attributes:
        redeemed: The number of each refresh token that was presented.
        credentials: The API key or access token of each request to the model.
    """

    def __init__(self, home: Home, program: str) -> None:
        self.redeemed: list[int] = []
        self.credentials: list[str] = []
        self._home = home
        self._program = program
        self._number = 0
        authority = trustme.CA()
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert(*HOSTS).configure_cert(self._tls)
        trusted = str(home.write("ca.pem", authority.cert_pem.bytes().decode()))
        home.env |= {
            "NODE_EXTRA_CA_CERTS": trusted,
            "CODEX_CA_CERTIFICATE": trusted,
            "SSL_CERT_FILE": trusted,
        }
        del home.env["ANTHROPIC_API_KEY"]
        settings = home.path / ".codex/config.toml"
        settings.write_text(re.sub("env_key.*", "requires_openai_auth = true", settings.read_text()))
        home.configure(".config/opencode/opencode.json", model="openai/gpt-5.5")
        for name, text in OPENCODE.config.placeholders.items():  # as after its first start with a network
            home.write(f".config/opencode/{name}", text)
        self._serve()

    def expire_in(self, seconds: float) -> None:
        """Write the user's login, with the current tokens and this much time left."""
        tokens = self._tokens(seconds)
        at = int((time.time() + seconds) * 1000)
        access = tokens["access_token"]
        refresh = tokens["refresh_token"]
        claude = {
            "accessToken": access,
            "refreshToken": refresh,
            "expiresAt": at,
            "scopes": ["user:inference", "user:profile"],
        }
        logins = {
            "claude": {"claudeAiOauth": claude},
            "codex": {"tokens": tokens | {"account_id": "a"}, "last_refresh": "2026-01-01T00:00:00Z"},
            "opencode": {"openai": {"type": "oauth", "access": access, "refresh": refresh, "expires": at}},
        }
        name = FILES[self._program]
        self._home.write(f"{name}.new", json.dumps(logins[self._program])).replace(self._home.path / name)

    def _tokens(self, seconds: float) -> dict[str, str]:
        account = {"chatgpt_account_id": "a", "chatgpt_plan_type": "plus", "chatgpt_user_id": "u"}
        claims = {"exp": int(time.time() + seconds), "https://api.openai.com/auth": account}
        payload = base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip("=")
        token = f"e30.{payload}.access-{self._number}"
        return {"access_token": token, "id_token": token, "refresh_token": f"refresh-{self._number}"}

    def _serve(self) -> None:
        server = self
        http = self._home.model._server

        class Handler(http.RequestHandlerClass):
            def do_CONNECT(self) -> None:  # noqa: N802
                if self.path.partition(":")[0] not in HOSTS:
                    super().do_CONNECT()
                    return
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                with (
                    suppress(OSError),
                    server._tls.wrap_socket(self.connection.dup(), server_side=True) as tunnel,
                ):
                    Handler(tunnel, self.client_address, http)
                self.close_connection = True

            def do_GET(self) -> None:  # noqa: N802
                account = {
                    "workspace_backend_origin": "https://chatgpt.com",
                    "account_routing_override": "NO_CONSTRAINT",
                }
                self._json({"accounts": [{"id": "a", **account}]})  # Codex does not start without it

            def do_POST(self) -> None:  # noqa: N802
                access = re.search(r"access-(\d+)", self.headers.get("authorization", ""))
                saved = (server._home.path / FILES[server._program]).read_text()
                is_stale = access and f"access-{int(access[1]) + 1}" in saved
                if not is_stale and not self.path.endswith("/oauth/token"):
                    server.credentials.append(self.headers.get("x-api-key") or self.headers["authorization"])
                    super().do_POST()
                    return
                body = self.rfile.read(int(self.headers.get("content-length") or 0))
                presented = list(map(int, re.findall(rb"refresh-(\d+)", body)))
                server.redeemed += presented
                if presented == [server._number]:
                    server._number += 1
                    self._json(
                        server._tokens(DAY_SECONDS)
                        | {"expires_in": DAY_SECONDS, "scope": "user:inference user:profile"}
                    )
                else:
                    self._send(401, "application/json", b'{"error": "invalid_grant"}')

        http.RequestHandlerClass = Handler
