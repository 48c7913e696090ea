"""Record the parts of a step's exception that are not plain data, and report the use of missing ones.

- An attribute that cannot be recorded becomes a *gap*, which raises `NotRecorded` when it is read.
- HTTP clients attach requests and responses, which are recorded without credentials. A request keeps only
  its method and URL, because its headers and body can hold keys under any name.
- Pydantic keeps the details of a `ValidationError` outside its attributes. Task functions often quote them
  to a model, to have it repair its output.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from importlib import import_module
from types import SimpleNamespace
from typing import Any, Final

from tessera.durable.stored.credentials import is_credential, without_url_credentials
from tessera.worker.outcomes import Failed

_PACKAGES: Final = ("httpx", "httpx2", "requests", "aiohttp", "multidict")
_FORMS: Final = {
    **dict.fromkeys(("Request", "PreparedRequest", "RequestInfo"), "request"),
    **dict.fromkeys(("Response", "ClientResponse"), "response"),
    **dict.fromkeys(("Headers", "CaseInsensitiveDict", "CIMultiDictProxy"), "headers"),
}
_CAUSES: Final = {"value_error": ValueError, "assertion_error": AssertionError}  # raised by validators
_OPTIONAL_PARTS: Final = {"include_url": "url", "include_context": "ctx", "include_input": "input"}


class NotRecorded(Failed):
    """The task function read a part of a step's exception that could not be recorded.

    This is not an `AttributeError`, which `getattr` with a default would hide.
    """


class _Gap:
    def __set_name__(self, owner: type, name: str) -> None:
        self._name = f"{owner.__name__}.{name}"

    def __get__(self, instance: object, owner: type) -> Any:
        if instance is None:
            return self
        raise NotRecorded(
            f"{self._name} was not recorded with the step's exception, because it is not data or may hold "
            "credentials. Catch the exception inside the step and return what you need, or call "
            "tessera.durable.register_codec for the attribute's class. Then retry with --from-scratch",
            retry=False,
        )


def with_gaps(kind: type, names: Iterable[str], **members: Any) -> Any:
    """Return a subclass with the same name and extra `members`, whose attributes `names` raise an error."""
    identity = {"__module__": kind.__module__, "__qualname__": kind.__qualname__, "_is_stand_in": True}
    return type(kind.__name__, (kind,), identity | members | {name: _Gap() for name in names})


def _with_header_gaps(kind: Any, names: list[str]) -> Any:
    """Return a class of HTTP headers in which looking up one of the lowercase `names` raises an error."""

    def look_up(headers: object, name: str) -> Any:
        if name.lower() in names:
            raise NotRecorded(
                f"the header {name} was not recorded with the step's exception, because it may hold "
                "credentials. Catch the exception inside the step and return what you need. Then retry with "
                "--from-scratch",
                retry=False,
            )
        return kind.__getitem__(headers, name)

    def contains(headers: Any, name: str) -> bool:
        return name.lower() in names or kind.__contains__(headers, name)

    return with_gaps(kind, (), __getitem__=look_up, __contains__=contains, _withheld=names) if names else kind


def is_stand_in(kind: type) -> bool:
    """Return True for a class that `with_gaps` created."""
    return "_is_stand_in" in vars(kind)


def gaps_of(kind: type) -> list[str]:
    """Return the names of a class's unrecorded attributes."""
    return [name for name, member in vars(kind).items() if isinstance(member, _Gap)]


# HTTP requests and responses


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
    headers = _with_header_gaps(httpx.Headers, withheld)(parts["headers"], encoding="utf-8")
    if parts["form"] == "headers":
        return headers
    request = parts.get("request") and rebuild_http(parts["request"])
    common = {"reason": parts["reason"], "url": request and request.url}
    if package == "aiohttp":
        return _without_content(SimpleNamespace)(status=parts["status"], headers=headers, **common)
    if package == "requests":
        response = import_module("requests").Response()
        vars(response).update(common, status_code=parts["status"], request=request)
        response.headers = _with_header_gaps(type(response.headers), withheld)(parts["headers"])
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


# Pydantic's validation errors


def describe_validation(error: Any) -> dict[str, str] | None:
    """Return the title and problems of a `ValidationError`, or None for any other exception."""
    if hasattr(error, "from_exception_data") and hasattr(error, "error_count"):
        with suppress(ValueError):  # an input cannot be converted to JSON
            return {"title": error.title, "problems": error.json()}
    return None


def validation_members(details: Mapping[str, str] | None) -> dict[str, Any]:
    """Return the members for a subclass of `ValidationError` that reports the recorded `details`."""
    if details is None:
        return {}

    def problems(**options: bool) -> list[dict[str, Any]]:
        omitted = {part for option, part in _OPTIONAL_PARTS.items() if not options.get(option, True)}
        listed = json.loads(details["problems"])
        return [{part: value for part, value in problem.items() if part not in omitted} for problem in listed]

    def errors(_: object, **options: bool) -> list[dict[str, Any]]:
        listed = problems(**options)
        for problem in listed:
            problem["loc"] = tuple(problem["loc"])
            if problem["type"] in _CAUSES and "error" in problem.get("ctx", ()):
                problem["ctx"]["error"] = _CAUSES[problem["type"]](problem["ctx"]["error"])
        return listed

    def as_json(_: object, *, indent: int | None = None, **options: bool) -> str:
        separators = (",", ":") if indent is None else None
        return json.dumps(problems(**options), indent=indent, separators=separators, ensure_ascii=False)

    return {
        "title": details["title"],
        "errors": errors,
        "error_count": lambda _: len(problems()),
        "json": as_json,
    }
