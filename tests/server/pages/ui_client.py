"""A client for the web UI that handles cookies and forms without a browser."""

from __future__ import annotations

from collections.abc import Callable
from html.parser import HTMLParser
from typing import Any

import httpx

from tests.server.running import HOST, RunningService


class Page(HTMLParser):
    """A parsed page: its elements, forms and text."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.forms: list[dict[str, Any]] = []
        self.text = ""
        self.feed(text)
        self.close()

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Record an element, and any form or input."""
        given = dict(attrs)
        self.tags.append((tag, given))
        if tag == "form":
            self.forms.append({**given, "fields": {}})
        elif tag == "input" and self.forms and given.get("type") not in ("checkbox", "radio"):
            self.forms[-1]["fields"][given.get("name")] = given.get("value") or ""

    def handle_data(self, data: str) -> None:
        """Record text."""
        self.text += data

    def form(self, action: str) -> dict[str, str]:
        """Return the prefilled fields of the form with the given action."""
        (found,) = [form["fields"] for form in self.forms if form["action"] == action]
        return dict(found)

    def named(self, tag: str) -> list[dict[str, str | None]]:
        """Return the attributes of every element with the given tag."""
        return [attributes for name, attributes in self.tags if name == tag]


class UiClient:
    """A web UI client with its own cookies."""

    def __init__(self, service: RunningService) -> None:
        self._service = service
        hooks = {"response": [self._keep_cookies]}
        self.http = httpx.Client(
            base_url=f"http://{HOST}:{service.port}", timeout=120, event_hooks=hooks, verify=False
        )

    def _keep_cookies(self, _: httpx.Response) -> None:
        for cookie in self.http.cookies.jar:
            cookie.secure = False  # browsers send Secure cookies to localhost even without TLS

    def close(self) -> None:
        """Close the client."""
        self.http.close()

    def get(self, path: str, status: int = 200) -> Page:
        """Fetch a page and check its status."""
        response = self.http.get(path)
        assert response.status_code == status, (response.status_code, response.text)
        return Page(response.text)

    def post(self, path: str, fields: dict[str, Any], status: int = 303, **headers: str) -> httpx.Response:
        """Post form fields and check the status."""
        response = self.http.post(path, data=fields, headers=headers)
        assert response.status_code == status, (response.status_code, response.text)
        return response

    def sign_in(self, key: str, area: str = "/work") -> httpx.Response:
        """Sign in through an area's form."""
        form = self.get(area, status=401).form(f"{area}/sign-in")
        return self.post(f"{area}/sign-in", {**form, "key": key})

    def send(self, page: str, action: str, status: int = 303, **filled: Any) -> httpx.Response:
        """Fill in a page's form and submit it."""
        return self.post(action, {**self.get(page).form(action), **filled}, status)


def parked(service: RunningService, queue: str, reason: str = "may I?", **extra: Any) -> str:
    """Enqueue a task, park it with a separate key, and return its id."""
    schema = extra.pop("input_schema", None)
    within = extra.pop("resume_within", None)
    key = extra.pop("key", None) or service.key(
        name="worker", effect_classes=[extra.get("effect_class", "read"), "read"]
    )
    task_id = service.enqueue(queue, **extra)
    lease = service.call("POST", "/v1/tasks/claim", {"queue": queue, "worker": "w"}, key=key).json
    assert lease["task_id"] == task_id
    park = {
        "task_id": task_id,
        "fencing_token": lease["fencing_token"],
        "reason": reason,
        "input_schema": schema,
        "resume_within": within,
    }
    reply = service.post("/v1/tasks/park", park, key=key)
    assert reply.status == 200, reply.body
    return task_id


UiClientFactory = Callable[..., UiClient]
