"""What users read about an overloaded, failing or unreachable LLM provider."""

from __future__ import annotations

from typing import Final

OUTAGE_REASON: Final = "provider outage"  # begins the reason of an account's pause
RETRYING: Final = "the provider is unavailable; the agent program is retrying"
