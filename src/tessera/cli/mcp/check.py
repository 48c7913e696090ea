"""Check that an agent could use the MCP tools: the store is reachable and the API key is valid."""

from __future__ import annotations

import tessera
from tessera.core.errors import TesseraError, Unauthorized, Unavailable


def _find_store_problem(url: str, key: str | None) -> str | None:
    """Check that the store is reachable and the API key is valid.

    Return a description of the problem and its fix, or None if there is no problem.
    """
    from tessera.core.locations.store_urls import is_service
    from tessera.opening import existing

    try:
        if not is_service(url):
            existing(url)
            return None
        with tessera.Client(url, key, retries=0) as service:
            service.queues_page(limit=1)
    except Unavailable as error:
        return f"{error.detail} (if no service is running, start one with `tessera serve`)"
    except Unauthorized as error:
        advice = "create a key with `tessera keys issue` and set TESSERA_KEY in the agent's environment"
        return f"{error.detail} ({advice})"
    except TesseraError as error:
        return error.detail
    return None
