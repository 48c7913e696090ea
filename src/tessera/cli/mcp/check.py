"""Whether an agent would get its tools: the store is there, and the key counts."""

from __future__ import annotations

from tessera.core.errors import TesseraError, Unauthorized, Unavailable


def trouble(url: str, key: str | None) -> str | None:
    """What is wrong with the store or the key that an agent is to use, and what to do; None if nothing is."""
    import tessera
    from tessera.app import existing
    from tessera.core.store_urls import is_service

    try:
        if not is_service(url):
            existing(url)
            return None
        with tessera.Client(url, key, retries=0) as service:
            service.queues_page(limit=1)
    except Unavailable as refusal:
        return f"{refusal.detail} (is the service running? `tessera serve` starts one)"
    except Unauthorized as refusal:
        advice = "make a key with `tessera keys issue`, and set TESSERA_KEY where the agent starts"
        return f"{refusal.detail} ({advice})"
    except TesseraError as refusal:
        return refusal.detail
    return None
