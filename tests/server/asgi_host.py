"""Call the ASGI application as a server would."""

import asyncio
import json

import tessera


class Host:
    """A minimal ASGI server, in a program that also has the store open."""

    def __init__(self, path):
        self.app = tessera.asgi_app(path)
        self.store = tessera.open(path)
        self.store.define_queue("q")
        self.key = self.store.issue_key(scopes=["admin", "store"]).key

    async def call(self, target, body=None, *, receive=None, send=None):
        """Send a GET, or a POST if there is a body. Return the status and the body of the response."""
        path, _, query = target.partition("?")
        scope = {
            "type": "http",
            "method": "GET" if body is None else "POST",
            "path": path,
            "query_string": query.encode(),
            "headers": [(b"authorization", f"Bearer {self.key}".encode())],
        }
        incoming = asyncio.Queue()
        incoming.put_nowait({"type": "http.request", "body": json.dumps(body).encode()})
        sent = []

        async def record(message):
            sent.append(message)

        await self.app(scope, receive or incoming.get, send or record)
        return sent and (sent[0]["status"], b"".join(message["body"] for message in sent[1:]))
