"""Screenshots of the web UI for the guide. Run with `make pictures`."""

from __future__ import annotations

import base64
import tempfile
from pathlib import Path
from typing import Any

from playwright.sync_api import Browser, Page, expect

from tests.server.browser.conftest import chromium, sign_in, visit
from tests.server.browser.sample import fill, fill_with_jobs
from tests.server.browser.sample_job import sample_job
from tests.server.running import HOST, serving

DIRECTORY = Path(__file__).parents[3] / "docs" / "pictures"
DESKTOP: dict[str, Any] = {"viewport": {"width": 1_440, "height": 900}, "color_scheme": "light"}
PHONE: dict[str, Any] = {"viewport": {"width": 390, "height": 780}, "color_scheme": "dark"}
QUALITY = 88
# These pictures have twice the resolution. Each has its own width, and ends just below an element.
CROPPED = {
    "/": (1_200, ".rest-of-jobs"),
    "/admin/team": (1_440, ".lanes"),
    "/admin/tasks/report/workflow": (1_280, ".timeline-key"),
}
PAGES = {
    "overview": "/admin",
    "team": "/admin/team",
    "workflow": "/admin/tasks/report/workflow",
    "charts": "/admin/charts?within=7d",
}


def main() -> None:
    """Take all screenshots, using a generated store."""
    DIRECTORY.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as directory, chromium() as browser:
        fill(Path(directory) / "store.db")
        with serving(Path(directory)) as service:
            address = f"http://{HOST}:{service.port}"
            desktops = _take_screenshots(browser, address, service.admin, [*PAGES.values()], DESKTOP)
            for name, picture in zip(PAGES, desktops, strict=True):
                (DIRECTORY / f"{name}.webp").write_bytes(picture)
            task = service.get("/v1/task-search?queue=code-review&state=waiting").json["tasks"][0]["task_id"]
            paths = ["/admin", "/admin/tasks?state=dead", f"/work/tasks/{task}", "/admin/workers"]
            phones = _take_screenshots(browser, address, service.admin, paths, PHONE)
            (DIRECTORY / "phone.webp").write_bytes(_side_by_side(browser, phones))
        (DIRECTORY / "jobs.webp").write_bytes(first_page_picture(browser))
        (DIRECTORY / "job.webp").write_bytes(job_picture(browser))


def first_page_picture(browser: Browser) -> bytes:
    """Photograph the jobs with which a team's first page begins."""
    with tempfile.TemporaryDirectory() as directory:
        fill_with_jobs(Path(directory) / "store.db")
        with serving(Path(directory)) as service:
            address = f"http://{HOST}:{service.port}"
            (picture,) = _take_screenshots(browser, address, service.admin, ["/"], DESKTOP)
    return picture


def job_picture(browser: Browser) -> bytes:
    """Photograph a job's tree, and its conversation up to the first review."""
    with (
        tempfile.TemporaryDirectory() as directory,
        sample_job(Path(directory)) as job,
        serving(Path(directory)) as service,
    ):
        CROPPED[job.path] = (1_100, ".job-messages > li:has-text('requested changes') .words")
        (picture,) = _take_screenshots(
            browser, f"http://{HOST}:{service.port}", service.admin, [job.path], DESKTOP
        )
    return picture


def _take_screenshots(
    browser: Browser, address: str, key: str, paths: list[str], options: dict[str, Any]
) -> list[bytes]:
    with browser.new_context(base_url=address, **options) as context:
        page = context.new_page()
        page.goto("/admin")
        sign_in(page, key)
        return [_picture(page, path) for path in paths]


def _picture(page: Page, path: str) -> bytes:
    response = visit(page, path)
    assert response is not None
    assert response.ok, path
    expect(page.get_by_text("Statistics are still being computed")).to_have_count(0, timeout=60_000)
    if path not in CROPPED:
        return _webp(page)
    width, selector = CROPPED[path]
    page.set_viewport_size({"width": width, "height": 1_600})
    last = page.locator(selector).bounding_box()
    assert last is not None
    height = round(last["y"] + last["height"]) + 14
    picture = _webp(page, clip={"x": 0, "y": 0, "width": width, "height": height, "scale": 2})
    page.set_viewport_size(DESKTOP["viewport"])
    return picture


def _webp(page: Page, **options: Any) -> bytes:
    """Capture the viewport as WebP, which Playwright's own screenshot API does not support."""
    taken = page.context.new_cdp_session(page).send(
        "Page.captureScreenshot", {"format": "webp", "quality": QUALITY, **options}
    )
    return base64.b64decode(taken["data"])


def _side_by_side(browser: Browser, pictures: list[bytes]) -> bytes:
    """Combine several pictures side by side."""
    width = PHONE["viewport"]["width"]
    height = PHONE["viewport"]["height"]
    gap = 16
    with browser.new_context(
        viewport={"width": len(pictures) * (width + gap) - gap, "height": height}
    ) as context:
        page = context.new_page()
        images = "".join(
            f'<img src="data:image/webp;base64,{base64.b64encode(picture).decode()}">' for picture in pictures
        )
        page.set_content(f'<body style="margin:0;display:flex;gap:{gap}px;background:#fff">{images}')
        page.wait_for_function("() => [...document.images].every(one => one.complete)")
        return _webp(page)


if __name__ == "__main__":
    main()
