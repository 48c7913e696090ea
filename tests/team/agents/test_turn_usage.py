"""The usage and the usage limits that agent programs report during a turn."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from tessera.queue.limits.models import Budget
from tessera.team.agents.acp_client.acp_process import error_code
from tessera.team.agents.acp_client.acp_sdk import acp
from tessera.team.agents.acp_client.acp_updates import TurnUsage
from tessera.team.agents.budgets import request_for_more
from tessera.team.agents.launching.programs import Program

NOW = 1_800_000_000
REJECTED = {"status": "rejected", "resetsAt": NOW + 7_200}


def new_usage() -> TurnUsage:
    return TurnUsage(Program("agent", ()), lambda run: request_for_more(Budget(None, 40, 0, 0, None), run))


def report(usage: TurnUsage, meta: dict[str, Any], **fields: Any) -> bool:
    """Send a usage update, and return True if it stops the turn."""
    update = {"sessionUpdate": "usage_update", "used": 0, "size": 0, "_meta": meta, **fields}
    return asyncio.run(usage.observe(acp.schema.UsageUpdate.model_validate(update))) is not None


def test_model_requests_add_up_and_malformed_reports_are_ignored() -> None:
    """opencode's own report after the turn repeats the cost, so it is not added."""
    usage = new_usage()
    request = {"usd": 0.25, "tokens": {"input_tokens": 10, "cached_read_tokens": 5}}
    malformed = [{"usd": -1, "tokens": {}}, {"usd": 0, "tokens": {"input_tokens": -99}}, "text"]
    stops = [report(usage, {"_tessera/request": item}) for item in (request, *malformed, request, request)]
    assert stops == [False] * 5 + [True]
    report(usage, {}, cost={"amount": 0.75, "currency": "USD"})
    assert usage.run.usage == {"input_tokens": 30, "cached_read_tokens": 15, "total_tokens": 45}
    assert usage.run.cost_usd == 0.75


def test_reports_on_stderr_count_once_when_their_line_is_complete(tmp_path: Path) -> None:
    usage = new_usage()
    usage.plugin_log = tmp_path / "stderr"
    line = '{"_tessera/request":{"usd":0.25,"tokens":{"input_tokens":25}}}\n'
    usage.plugin_log.write_text(f'level=ERROR\n{{"_tessera/\n{line}{line[:30]}')
    assert not report(usage, {})

    usage.plugin_log.write_text(usage.plugin_log.read_text() + line[30:])
    assert report(usage, {}, cost={"amount": 0.5, "currency": "USD"})
    assert (usage.run.cost_usd, usage.run.usage["total_tokens"]) == (0.5, 50)


@pytest.mark.parametrize(
    ("meta", "data", "expected"),
    [
        ({}, {"codexErrorInfo": "usageLimitExceeded"}, ("limit", None, False)),
        ({}, {"codexErrorInfo": {"httpConnectionFailed": {"httpStatusCode": None}}}, ("outage", None, False)),
        ({}, {"codexErrorInfo": {"httpConnectionFailed": {"httpStatusCode": 400}}}, None),
        ({}, {"errorKind": "rate_limit"}, ("limit", None, False)),
        ({}, {"errorKind": "billing_error"}, ("credit", None, False)),
        ({}, {"errorKind": "invalid_request"}, None),
        ({}, {"errorName": "provider.quota"}, ("limit", None, False)),
        ({"_claude/rateLimit": REJECTED}, None, ("limit", 7_200, False)),
        ({"_claude/rateLimit": REJECTED | {"rateLimitType": "seven_day_opus"}}, None, ("limit", 7_200, True)),
        ({"_claude/rateLimit": REJECTED | {"resetsAt": NOW * 2}}, None, ("limit", None, False)),
        ({"_claude/rateLimit": REJECTED | {"isUsingOverage": True}}, None, None),
        ({"_claude/rateLimit": REJECTED | {"status": "allowed_warning"}}, None, None),
        ({"_tessera/limit": {"message": "Not now.", "resetsAt": NOW + 90}}, None, ("limit", 90, False)),
        ({"_tessera/error": "503"}, {"errorName": "APIError"}, ("outage", None, False)),
    ],
)
def test_structured_reports_classify_an_error(meta: dict[str, Any], data: Any, expected: Any) -> None:
    """The error's text does not have to describe its cause."""
    usage = new_usage()
    report(usage, meta)
    error = usage.failure("Not now.", error_code(acp.RequestError.internal_error(data))).account_error
    reset_us = error and error.reset_us(NOW * 10**6)
    assert (error and (error.kind, reset_us and reset_us // 10**6 - NOW, error.is_for_model)) == expected


def test_final_usage_is_read_without_the_sdks_model() -> None:
    usage = new_usage()
    counts = {"totalTokens": 3, "inputTokens": 2, "outputTokens": 1, "thoughtTokens": None}
    for reported in (counts, None, "text", counts | {"totalTokens": -1}, counts):
        usage.read_response({"id": 1, "result": {"stopReason": "end_turn", "usage": reported}})
        usage.read_response({"id": 2, "result": None})
        asyncio.run(usage.end())

    assert usage.run.usage == {"total_tokens": 6, "input_tokens": 4, "output_tokens": 2}
