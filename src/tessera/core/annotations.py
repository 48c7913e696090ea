"""Read signatures and annotations without needing every name in them to be defined.

From Python 3.14, an annotation is evaluated when it is first read, and `inspect` raises `NameError` for a
name that is defined later, or only for type checkers. Here such a name becomes a `ForwardRef`.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any

if sys.version_info >= (3, 14):
    from annotationlib import Format, get_annotations


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return a function's signature, like `inspect.signature`."""
    if sys.version_info >= (3, 14):
        return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
    return inspect.signature(function, follow_wrapped=follow_wrapped)


def annotations_of(owner: Any) -> dict[str, Any]:
    """Return the annotations that a function or class declares itself, like `inspect.get_annotations`."""
    if sys.version_info >= (3, 14):
        return get_annotations(owner, format=Format.FORWARDREF)
    return inspect.get_annotations(owner)
