"""A proxy that loses a forge's responses after the forge has acted on the requests."""

from __future__ import annotations

import random
import re
import threading
from collections.abc import Callable

import httpx

from tests.repository.forges.serving import Server
from tests.repository.forges.team import Team


class LossyProxy:
    """Forwards API and git requests to a team's forge. A request is described as "METHOD /path?query"."""

    def __init__(self, team: Team) -> None:
        self.requests: list[str] = []
        self.dropped: list[str] = []
        # Called with each request's description after the forge has acted, before the client can know.
        self.after: Callable[[str], None] = lambda _: None
        self._forge = httpx.URL(team.origin)
        self._patterns: list[str] = []
        self._random = random.Random(0)
        self._reads = 0.0
        self._writes = 0.0
        self._lock = threading.Lock()
        self._http = httpx.Client(trust_env=False, verify=False, timeout=120)
        self._server = Server(self._forward)
        self.url = f"{self._server.origin}/{team.repository}"  # replaces `team.url`

    def drop_next(self, pattern: str) -> None:
        """Drop the response to the next request whose description contains a regular expression."""
        self._patterns.append(pattern)

    def drop_randomly(self, seed: int, *, reads: float, writes: float) -> None:
        """Drop the given shares of the responses to GET requests and to other requests."""
        self._random = random.Random(seed)
        self._reads = reads
        self._writes = writes

    def close(self) -> None:
        """Stop the proxy."""
        self._server.close()
        self._http.close()

    def _forward(self, request: httpx.Request) -> httpx.Response | None:
        described = f"{request.method} {request.url.raw_path.decode()}"
        request.url = request.url.copy_with(port=self._forge.port)
        response = self._http.send(request)
        if "link" in response.headers:
            ours = self._server.origin
            theirs = str(self._forge)
            response.headers["link"] = response.headers["link"].replace(theirs, ours)
        self.after(described)
        with self._lock:
            self.requests.append(described)
            if matching := [pattern for pattern in self._patterns if re.search(pattern, described)]:
                self._patterns.remove(matching[0])
            elif self._random.random() >= (self._reads if request.method == "GET" else self._writes):
                return response
            self.dropped.append(described)
        return None
