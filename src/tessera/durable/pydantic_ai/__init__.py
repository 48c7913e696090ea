"""Durable Pydantic AI agents. Requires the `pydantic-ai` extra."""

from tessera.core.system.install_hints import HOW_TO_GET_PYDANTIC_AI

try:
    import pydantic_ai.durable_exec  # noqa: F401
except ModuleNotFoundError as error:
    error.add_note(f"To install Pydantic AI, {HOW_TO_GET_PYDANTIC_AI}.")
    raise

from tessera.durable.pydantic_ai.capability import TesseraDurability

__all__ = ["TesseraDurability"]
