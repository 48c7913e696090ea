"""Record the requests and responses that HTTP clients attach to their exceptions, without credentials.

A request keeps only its method and URL. Its headers and body can hold keys under any name.
"""

from __future__ import annotations

from contextlib import suppress
from importlib import import_module
from types import SimpleNamespace
from typing import Any, Final

from tessera.durable.stored.credentials import is_credential, without_url_credentials
from tessera.durable.stored.gaps import with_gaps, with_header_gaps

_PACKAGES: Final = ("httpx", "httpx2", "requests", "aiohttp", "multidict")
_FORMS: Final = {
    **dict.fromkeys(("Request", "PreparedRequest", "RequestInfo"), "request"),
    **dict.fromkeys(("Response", "ClientResponse"), "response"),
    **dict.fromkeys(("Headers", "CaseInsensitiveDict", "CIMultiDictProxy"), "headers"),
}


def is_raw_response(value: object) -> bool:
    """Return True for what `with_raw_response` returns in the SDKs of OpenAI and Anthropic."""
    return type(value).__name__.endswith("APIResponse") and hasattr(value, "http_response")


def describe_http(value: Any) -> dict[str, Any] | None:
    """Describe a request, a response or headers as JSON. Return None for any other value."""
    package = type(value).__module__.partition(".")[0]
    form = _FORMS.get(type(value).__name__)
    if package not in _PACKAGES or form is None:
        return None
    parts: dict[str, Any] = {"package": package, "form": form}
    if form == "request":
        return parts | {"method": value.method, "url": without_url_credentials(str(value.url))}
    headers = value if form == "headers" else value.headers
    pairs = getattr(headers, "multi_items", headers.items)()
    parts["headers"] = [[str(name), text] for name, text in pairs if not is_credential(name, text)]
    withheld = [name.lower() for name, text in headers.items() if is_credential(name, text)]
    parts["withheld"] = getattr(headers, "_withheld", withheld)
    if form == "response":
        parts["status"] = int(value.status if package == "aiohttp" else value.status_code)
        parts["reason"] = getattr(value, "reason_phrase", None) or getattr(value, "reason", None)
        content = getattr(value, "_content", None)
        if isinstance(content, bytes):  # never reads a stream
            parts |= {"content": content.decode("latin-1"), "encoding": value.encoding}
        with suppress(RuntimeError):  # the response has no request
            parts["request"] = describe_http(value.request_info if package == "aiohttp" else value.request)
    return parts


def rebuild_http(parts: dict[str, Any]) -> Any:
    """Create the request, response or headers that `describe_http` described."""
    package = parts["package"]
    httpx = import_module("httpx2" if package == "httpx2" else "httpx")
    if parts["form"] == "request":
        if package == "aiohttp":
            url = import_module("yarl").URL(parts["url"])
            return _without_content(SimpleNamespace)(method=parts["method"], url=url, real_url=url)
        kind = import_module("requests").PreparedRequest if package == "requests" else httpx.Request
        request: Any = object.__new__(_without_content(kind))
        request.method = parts["method"]
        request.url = (str if package == "requests" else httpx.URL)(parts["url"])
        return request
    withheld = parts.get("withheld", [])
    headers = with_header_gaps(httpx.Headers, withheld)(parts["headers"], encoding="utf-8")
    if parts["form"] == "headers":
        return headers
    request = parts.get("request") and rebuild_http(parts["request"])
    common = {"reason": parts["reason"], "url": request and request.url}
    if package == "aiohttp":
        return _without_content(SimpleNamespace)(status=parts["status"], headers=headers, **common)
    if package == "requests":
        response = import_module("requests").Response()
        vars(response).update(common, status_code=parts["status"], request=request)
        response.headers = with_header_gaps(type(response.headers), withheld)(parts["headers"])
    else:
        extensions = {"reason_phrase": (parts["reason"] or "").encode()}
        response = httpx.Response(parts["status"], request=request, extensions=extensions)
        response.headers = headers  # set last, because the content is already decompressed
    del response._content
    if "content" in parts:
        response._content = parts["content"].encode("latin-1")
        response.encoding = parts["encoding"]
    return response


def _without_content(kind: type) -> Any:
    """Return a subclass whose headers and body raise `NotRecorded` unless they are set."""
    return with_gaps(kind, ("content", "body", "text", "json", "read", "headers"))
