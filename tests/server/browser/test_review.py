"""The review page in a browser."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

import tessera
from tests.server.browser.conftest import sign_in, violations
from tests.server.running import RunningService
from tests.support.reviews import park_for_review


@pytest.mark.slow
def test_a_review_needs_no_script_and_no_mouse(
    service: RunningService, open_page: Callable[..., Page]
) -> None:
    with tessera.open(str(service.store)) as store:
        path = f"/work/reviews/{park_for_review(store, 'reviewed', 'fix-parser')}"
    for scheme in ("light", "dark"):
        page = open_page(path, color_scheme=scheme)
        sign_in(page, service.admin)
        assert violations(page) == []
    page.set_viewport_size({"width": 390, "height": 800})
    sizes = "cells => cells.map(cell => getComputedStyle(cell).fontSize)"
    assert len(set(page.locator(".diff .context :is(td, button)").evaluate_all(sizes))) == 1
    assert page.locator(".diff .context td:last-child").first.evaluate("cell => cell.offsetWidth") > 310

    page = open_page("/admin/tasks/fix-parser", java_script_enabled=False)
    sign_in(page, service.admin)
    page.get_by_role("link", name="Review", exact=True).press("Enter")
    page.get_by_role("button", name="Comment on added line 13").press("Enter")
    expect(page.get_by_label("Your comment on line 13")).to_be_focused()
    page.keyboard.type("Why strip?")
    page.get_by_role("button", name="Show this file: uv.lock").press("Enter")
    expect(page.get_by_role("button", name="Comment on added line 900")).to_be_visible()
    page.get_by_role("button", name="Request changes").press("Enter")

    expect(page.get_by_role("heading", name="admin requested changes")).to_be_visible()
    expect(page.get_by_role("table").get_by_text("Why strip?")).to_be_visible()
