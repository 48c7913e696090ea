"""Record a step's exception as JSON, and rebuild it so that a replay handles it in the same way.

A replay does not run the step again, but raises this copy. A part that cannot be recorded, such as a client
or a credential, is described as None. Reading it from the copy raises `NotRecorded`.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from inspect import isfunction
from types import MemberDescriptorType
from typing import Any, Final

import msgspec

from tessera.durable.stored import classes, codec, credentials, exception_parts
from tessera.durable.stored.classes import current_module
from tessera.durable.stored.credentials import (
    is_credential,
    is_from_library,
    shows_credential,
    without_url_credentials,
)
from tessera.durable.stored.writer import Scope
from tessera.durable.validation.hints import MAIN_MODULES

_NESTING_LEVELS_MAX: Final = 6
_RESPONSE_BODIES: Final = ("body", "details")  # what the server sent, so not the caller's credentials


def text_of(error: BaseException) -> str:
    """Return an exception's message in a form that can be stored, even if its `__str__` is broken."""
    try:
        return without_url_credentials(str(error).encode(errors="replace").decode())
    except Exception:
        return "<no message>"


def describe_error(error: BaseException, outer: tuple[int, ...] = ()) -> dict[str, Any]:
    """Describe an exception as JSON: its classes, text, arguments, attributes and cause. Never raises.

    Credentials in URLs are also removed from the message of `error` itself, so that the first run sees the
    same text as a replay. `outer` holds the ids of the exceptions that contain this one.
    """
    outer = (*outer, id(error))
    kind = type(error)
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    description: dict[str, Any] = {
        "classes": [[base.__module__, base.__qualname__] for base in kind.__mro__[:-1]],
        "text": text_of(error),
        "args": None,  # this and `attributes` are what earlier releases wrote, and expect
        "attributes": {},
        "members": [],
    }
    with suppress(Exception):
        is_own = not (is_from_library(kind) or kind.__module__.partition(".")[0] in sys.stdlib_module_names)
        description["members"] = [describe_error(member, outer) for member in members]
        description["state"] = dict.fromkeys(exception_parts.gaps_of(kind)) | {
            name: _describe(value, outer, name, is_own=is_own) for name, value in _attributes(error).items()
        }
        if isinstance(error, BaseExceptionGroup):
            description["title"] = text_of(Exception(error.message))
        elif "args" not in description["state"]:
            arguments = [
                without_url_credentials(argument) if type(argument) is str else argument
                for argument in error.args
            ]
            BaseException.__init__(error, *arguments)
            description["arguments"] = [_describe(value, outer, is_own=is_own) for value in arguments]
        description["cause"] = None if error.__cause__ is None else _describe(error.__cause__, outer)
        description["validation"] = exception_parts.describe_validation(error)
    return description


def _attributes(error: BaseException) -> dict[str, Any]:
    """Return an exception's attributes, including slots and built-in ones such as `errno`."""
    slots = {
        name: getattr(error, name, None)
        for base in type(error).__mro__
        if base not in (BaseException, BaseExceptionGroup, AttributeError)
        for name, member in vars(base).items()
        if isinstance(member, MemberDescriptorType) and not name.startswith("__")
        if name not in exception_parts.gaps_of(type(error))
        if getattr(error, name, None) is not None or base.__module__ != "builtins"
    }
    return slots | vars(error)


def _describe(
    value: Any, outer: tuple[int, ...], name: str = "", *, is_own: bool = False
) -> dict[str, Any] | None:
    """Describe a part of an exception, or return None if it cannot be recorded.

    With `is_own`, the application defines the exception, so a part is redacted only for its content.
    """
    with suppress(Exception):
        if isinstance(value, BaseException):
            is_too_deep = id(value) in outer or len(outer) >= _NESTING_LEVELS_MAX
            return None if is_too_deep else {"error": describe_error(value, outer)}
        if message := exception_parts.describe_http(value):
            output, types, _ = codec.dump(message)
            return {"http": output, "types": types}
        if is_own and name not in _RESPONSE_BODIES:
            output, types, _ = codec.dump(value, scope=Scope.OWN)
            if not shows_credential(msgspec.json.encode([output, types]).decode()):
                return {"value": output, "types": types}
        if name and is_credential(name, value):
            return None
        output, types, copy = codec.dump(
            value, scope=Scope.PUBLIC if name in _RESPONSE_BODIES else Scope.REDACTED
        )
        if isinstance(value, dict | list | tuple) and "headers" not in name and copy != value:
            return None  # a handler would not notice that a credential is missing
        return {"value": output, "types": types}
    return None


def _restore(part: Any) -> Any:
    """Restore a part of an exception, or return `UNSET` if that is not possible."""
    with suppress(Exception):  # its class or package may no longer exist
        if "error" in part:
            return rebuild_error(part["error"])
        if "http" in part:
            return exception_parts.rebuild_http(codec.load(part["http"], part["types"]))
        if "concealed" in part:  # up to version 0.9
            return codec.load(*credentials.reveal(part["concealed"], part["variables"]))
        return codec.load(part["value"], part["types"])
    return msgspec.UNSET


def rebuild_error(description: Mapping[str, Any]) -> BaseException:
    """Create an exception of the recorded class, or of its closest base class that still exists.

    No `__init__` runs. Reading an attribute that could not be recorded raises `NotRecorded`.
    """
    text = description["text"]
    state = {name: _restore(part) for name, part in description.get("state", {}).items()}
    missing = [name for name, value in state.items() if value is msgspec.UNSET]
    state = description["attributes"] | {name: state[name] for name in state if name not in missing}
    arguments = (
        [*map(_restore, description["arguments"])] if "arguments" in description else description["args"]
    )
    if arguments and any(value is msgspec.UNSET for value in arguments):
        missing = [*missing, "args"]
        arguments = None
    for kind in _candidates(description["classes"]):
        with suppress(TypeError, ValueError):  # the class cannot be created
            error = _create(kind, description, arguments, state)
            if missing or text_of(error) != text:
                with suppress(TypeError):  # the class is final
                    members = exception_parts.validation_members(description.get("validation"))
                    stand_in = exception_parts.with_gaps(kind, missing, __str__=lambda _: text, **members)
                    error = _create(stand_in, description, arguments, state)
            cause = _restore(description.get("cause"))
            if isinstance(cause, BaseException):
                object.__setattr__(error, "__cause__", cause)
            return error
    return Exception(text)


def _candidates(names: list[list[str]]) -> Iterator[type[Exception]]:
    """Yield the exception classes with the given modules and names, the latest definitions first."""
    for stored_module, name in names:
        module = current_module(stored_module, name)
        if module is None:
            continue
        classes.import_owner(module, name)
        named = [kind for kind in _subclasses(Exception) if kind.__qualname__ == name][::-1]
        for kind in sorted(named, key=lambda kind: kind.__module__ != module):
            if kind.__module__ == module or module in MAIN_MODULES or kind.__module__ in MAIN_MODULES:
                yield kind


def _create(
    kind: Any, description: Mapping[str, Any], arguments: Any, state: dict[str, Any]
) -> BaseException:
    """Create an exception with the given arguments and attributes, without running its class's own code."""
    create = next(base.__new__ for base in kind.__mro__ if not isfunction(base.__new__))
    title = description.get("title", description["text"])
    error: BaseException
    try:
        error = create(kind)
    except TypeError:  # exception groups and Pydantic's ValidationError take a title and a list
        if issubclass(kind, OSError):  # as a second base class
            error = OSError.__new__(kind)
        else:
            error = create(kind, title, list(map(rebuild_error, description["members"])))
    if not isinstance(error, BaseExceptionGroup):
        BaseException.__init__(error, *([title] if arguments is None else arguments))
    for name, value in state.items():
        if isinstance(getattr(kind, name, None), MemberDescriptorType):
            with suppress(AttributeError):  # it is read-only
                object.__setattr__(error, name, value)
        else:
            vars(error)[name] = value
    return error


def _subclasses(base: type[Exception]) -> Iterator[type[Exception]]:
    if not exception_parts.is_stand_in(base):
        yield base
    for kind in type.__subclasses__(base):
        yield from _subclasses(kind)
