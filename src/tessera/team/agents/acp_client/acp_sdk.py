"""Import the Agent Client Protocol (ACP) SDK faster. Import its names from this module.

The SDK defines about 300 pydantic models, of which Tessera uses few. By default, pydantic parses each model's
source code for field descriptions and builds its validator on import. This module turns the descriptions off
and builds each validator on first use. Models outside the SDK are not affected.
"""

from __future__ import annotations

import importlib
import importlib.util
import sys
from contextlib import suppress

import pydantic

__all__ = [
    "AllowedOutcome",
    "ClientCapabilities",
    "DeniedOutcome",
    "Implementation",
    "McpServerStdio",
    "RequestPermissionResponse",
    "SessionNotification",
    "TextContentBlock",
    "acp",
]
# In older releases of pydantic, building a validator on first use may not be thread-safe.
_CAN_DEFER = tuple(map(int, pydantic.VERSION.split(".")[:2])) >= (2, 14)


def _configure_models() -> None:
    """Make the pydantic models of the `acp` package faster to import.

    They are configured to skip field descriptions and to build their validators on first use. Call this
    before importing `acp`.
    """
    if "acp" in sys.modules or (spec := importlib.util.find_spec("acp")) is None:
        return
    # `acp/__init__.py` would define all models, so import their base class without running that file.
    sys.modules["acp"] = importlib.util.module_from_spec(spec)
    try:
        with suppress(ImportError, AttributeError):  # a release with another layout only loads more slowly
            base = importlib.import_module("acp._schema_base").BaseModel
            base.model_config.update(use_attribute_docstrings=False, defer_build=_CAN_DEFER)
    finally:
        del sys.modules["acp"]


def _define_models() -> None:
    """Import `acp.schema` quickly, by deferring the validators of its union types until first use.

    To do so, this temporarily sets `defer_build` on their base class, `pydantic.RootModel`.
    """
    settings = pydantic.RootModel.model_config
    pydantic.RootModel.model_config = {**settings, "defer_build": _CAN_DEFER}
    try:
        importlib.import_module("acp.schema")
    finally:
        pydantic.RootModel.model_config = settings


_configure_models()
_define_models()

import acp  # noqa: E402
from acp.schema import (  # noqa: E402
    AllowedOutcome,
    ClientCapabilities,
    DeniedOutcome,
    Implementation,
    McpServerStdio,
    RequestPermissionResponse,
    SessionNotification,
    TextContentBlock,
)
