"""A client for server-sent events."""

from __future__ import annotations

import http.client
import json
from typing import Any

from tests.server.running import HOST, RunningService


class StreamClient:
    """An event stream client."""

    def __init__(
        self,
        service: RunningService,
        query: str = "follow=true",
        key: str = "",
        path: str = "/v1/events",
        **headers: str,
    ) -> None:
        self._connection = http.client.HTTPConnection(HOST, service.port, timeout=120)
        given = {"authorization": f"Bearer {key or service.admin}", **headers}
        self._connection.request("GET", f"{path}?{query}", headers=given)
        self.answer = self._connection.getresponse()

    def event(self) -> dict[str, Any] | None:
        """Read and validate the next event, or return None at the end of the stream."""
        if (fields := self.fields()) is None:
            return None
        event = json.loads(fields["data"])
        assert (fields["id"], fields["event"]) == (str(event.get("seq") or event["id"]), event["type"])
        return dict(event)

    def fields(self) -> dict[str, str] | None:
        """Read the fields of the next event, or return None at the end of the stream."""
        fields: dict[str, str] = {}
        while line := self.answer.readline().decode():
            if line == "\n" and "data" in fields:
                return fields
            name, _, value = line.rstrip("\n").partition(": ")
            fields[name] = value
        return None

    def close(self) -> None:
        """Close the connection."""
        self.answer.close()
        self._connection.close()


def last_seq(service: RunningService) -> int:
    """Return the sequence number of the latest event."""
    return int(service.get("/v1/events?limit=10000").json["events"][-1]["seq"])
