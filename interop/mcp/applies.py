"""The MCP conformance scenarios that apply to Tessera, and the reasons why the others do not."""

from __future__ import annotations

from typing import Final

HANDSHAKE: Final = "2025-11-25"
STATELESS: Final = "2026-07-28"

_FIXTURE: Final = "requires a test-only tool"
_NO_PROMPTS: Final = "Tessera has no prompts"
_NO_RESOURCES: Final = "Tessera has no resources"

# Revision -> scenario -> checks that are expected to fail, each with its reason.
APPLICABLE: Final[dict[str, dict[str, dict[str, str]]]] = {
    HANDSHAKE: {"server-initialize": {}, "ping": {}, "tools-list": {}, "dns-rebinding-protection": {}},
    STATELESS: {
        "tools-list": {},
        "dns-rebinding-protection": {},
        "http-header-validation": {},
        "server-sse-multiple-streams": {},
        "input-required-result-unsupported-methods": {},
        "server-stateless": {
            "sep-2575-server-rejects-undeclared-capability": _FIXTURE,
            "sep-2575-missing-capability-http-400": _FIXTURE,
            "sep-2575-http-server-no-independent-requests-on-stream": _FIXTURE,
            "sep-2575-server-no-log-without-loglevel": _FIXTURE,
        },
        "caching": {
            "sep-2549-prompts-list-caching-hints": _NO_PROMPTS,
            "sep-2549-resources-list-caching-hints": _NO_RESOURCES,
            "sep-2549-resources-templates-list-caching-hints": _NO_RESOURCES,
        },
    },
}

# Name prefixes of the scenarios that do not apply, each with its reason.
EXCLUDED: Final[dict[str, str]] = {
    "completion-": "Tessera does not offer argument completion",
    "elicitation-": _FIXTURE,
    "http-custom-header-": _FIXTURE,
    "input-required-result-": _FIXTURE,
    "json-schema-": _FIXTURE,
    "logging-": "logs go to the service's operator, not to clients",
    "prompts-": _NO_PROMPTS,
    "resources-": _NO_RESOURCES,
    "sep-2164-": _NO_RESOURCES,
    "sep-2640-": "the skills extension is not supported",
    "server-session-lifecycle": "the server is stateless and has no sessions",
    "server-sse-polling": "responses are single JSON documents, not streams",
    "tasks-": "the MCP tasks extension is not supported; Tessera's tasks are unrelated",
    "tools-call-": _FIXTURE,
}


def is_excluded(scenario: str) -> bool:
    """Return True if the scenario is listed as not applicable."""
    return any(scenario.startswith(prefix) for prefix in EXCLUDED)
