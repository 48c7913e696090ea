"""Agent programs' errors about their accounts. `tests/system/agents` has the same with the real programs."""

from __future__ import annotations

from datetime import UTC

import pytest

from tessera.core.account_errors import Signal, diagnose, diagnose_output, reset_of
from tessera.core.timestamps import instant_us

NOW_US = instant_us("2026-12-24T18:30:00Z")
LIMIT = "You've hit your usage limit. Try again in 3 hours."


@pytest.mark.parametrize(
    ("message", "seconds"),
    [
        ("You've hit your session limit \u00b7 resets 8pm (America/New_York)", 6.5 * 3_600),
        ("You've hit your weekly limit \u00b7 resets Dec 28, 9am (Europe/Berlin)", 85.5 * 3_600),
        ("Claude AI usage limit reached|1798146000", 2.5 * 3_600),
        ("Visit https://x.y to buy more credits or try again at 8:05 PM.", 95 * 60),
        ("Try again in 3 days 5 hours.", 77 * 3_600),
        ("Try again in 2 hours, 3 minutes and 4 seconds", 7_384),
        ("Please try again in 816ms. Visit https://x.y", 1),
        ("Please try again in 2500 milliseconds", 2.5),
        ("Please try again in 0s.", 1),
        ("Please try again in 14.036s.", 14.036),
        ("Please try again in 1h2m30.5s.", 3_750.5),
        ("Retry after 1.5 min", 90),
        ("Try again in 2 months.", None),
        ("Try again in 999999999 days 999999999 days.", None),
        ("Try again later.", None),
    ],
)
def test_the_reset_time(message: str, seconds: float | None) -> None:
    assert reset_of(message, NOW_US, UTC) == (seconds and NOW_US + round(seconds * 10**6))


@pytest.mark.parametrize(
    ("message", "kind"),
    [
        ("API Error: Can't reach the API server \u2014 check your internet or DNS (EAI_AGAIN)", "outage"),
        ("API Error: Your computer went to sleep mid-response.", "outage"),
        ("Internal error: API Error: The response stopped arriving.", "outage"),
        ("ERROR: workspace routing discovery timed out", "outage"),
        ("We\u2019re currently experiencing high demand, which may cause temporary errors.", "outage"),
        ("API Error: Request rejected (429) \u00b7 This request would exceed your rate limit", "limit"),
        ("exceeded retry limit, last status: 429 Too Many Requests", "limit"),
        ("You're out of usage credits \u00b7 resets 8pm (UTC)", "limit"),
        ("You exceeded your current quota. Please retry in 23.4s.", "limit"),
        ("Your org is out of usage \u00b7 contact your admin", "credit"),
        ("Your seat type doesn't include extra usage", "credit"),
        ("Your usage allocation has been disabled by your admin", "credit"),
        ("Your group's usage limit is set to $0", "credit"),
        ("Fable 5 requires usage credits", "credit"),
        ("You hit your spend cap set in your workspace.", "credit"),
        ("\x1b[91m\x1b[1mError: \x1b[0mYour credit balance is too low to access the API.", "credit"),
        ("Not logged in \u00b7 Please run /login", "login"),
        ("Missing environment variable: `KEY`.", "login"),
        ("API Error: Unable to connect to API: Self-signed certificate detected.", "login"),
        ("API Error: Unable to connect to API: SSL error (ERR_SSL_TLSV13_ALERT)", "login"),
        ("Cannot connect to API: unable to verify the first certificate", "login"),
        ("API Error: Unable to connect to API (ECONNRESET)", "outage"),
        ("stream disconnected before completion: Incomplete response returned, reason: content_filter", None),
        ("API Error: 400 The prompt contains 'API Error: 529 Overloaded'", None),
        ("AssertionError: expected 'Not logged in \u00b7 Please run /login'", None),
        ("OSError: [Errno 122] Disk quota exceeded", None),
        ("Added a retry for 429 Too Many Requests.", None),
        ("429 tests failed", None),
        ("", None),
    ],
)
def test_wordings(message: str, kind: str | None) -> None:
    error = diagnose(message)
    assert (error and error.kind) == kind


def test_a_code_overrides_the_wording_unless_that_needs_a_person() -> None:
    assert diagnose("API Error: 529", Signal("rate_limit")).kind == "limit"
    assert diagnose("Quota exceeded. Check your plan.", Signal("usage_limit_exceeded")).kind == "credit"


@pytest.mark.parametrize(
    ("stdout", "stderr", "prompt", "is_limit"),
    [
        (f"Working.\n{LIMIT}\n", "a warning\n", "", True),
        ("", f"user\n{LIMIT}\nERROR: {LIMIT}\ntokens used\n1,234\n", LIMIT, True),
        ("", f"user\n{LIMIT}\n", f"Translate:\n{LIMIT}", False),
        ("", f"user\nERROR: {LIMIT}\n", f"Translate:\nERROR: {LIMIT}", False),
        (f"{LIMIT}\n", "ERROR: invalid request\n", "", False),
        (f"{LIMIT}\n1 failed\n", f"ERROR: {LIMIT}\nKilled\n", "", False),
    ],
)
def test_only_a_commands_own_last_error_counts(stdout: str, stderr: str, prompt: str, is_limit: bool) -> None:
    assert bool(diagnose_output(stdout, stderr, prompt)) == is_limit
