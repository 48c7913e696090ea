"""Instructions for installing optional dependencies, for use in error messages.

The instructions name each dependency directly, instead of an extra such as `tessera[otel]`. Tessera is not on
PyPI, so installing it by name could fetch an unrelated package.
"""

from typing import Final


def how_to_install(*requirements: str) -> str:
    """Return a phrase that tells the user how to install `requirements` with pip or `uv tool`."""
    quoted = [f"'{requirement}'" for requirement in requirements]
    options = " ".join(f"--with {requirement}" for requirement in quoted)
    return f"run `pip install {' '.join(quoted)}`, or repeat your `uv tool install` command with `{options}`"


HOW_TO_GET_APPRISE: Final = how_to_install("apprise>=2.4")
HOW_TO_GET_HEDERA: Final = how_to_install("hiero-sdk-python>=0.3")
HOW_TO_GET_OTEL: Final = how_to_install(
    "opentelemetry-sdk>=1.30", "opentelemetry-exporter-otlp-proto-http>=1.30"
)
HOW_TO_GET_POSTGRES: Final = how_to_install("psycopg[binary]>=3.3", "psycopg-pool>=3.3")
HOW_TO_GET_PYAVT: Final = how_to_install("pyavt>=0.1.2")
HOW_TO_GET_PYDANTIC_AI: Final = how_to_install("pydantic-ai-slim>=2.82", "pydantic>=2.13")
HOW_TO_GET_SOCKS: Final = how_to_install("httpx[socks]")
