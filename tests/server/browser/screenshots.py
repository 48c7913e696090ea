"""Screenshots with sample data: `python -m tests.server.browser.screenshots DIRECTORY PATH…`."""

from __future__ import annotations

import argparse
import re
from pathlib import Path

from playwright.sync_api import expect

from tests.server.browser.conftest import VARIANTS, chromium, show_as, sign_in, visit
from tests.server.browser.sample import fill
from tests.server.running import HOST, serving


def main() -> None:
    """Serve the directory's store, creating the sample first if there is none, and save screenshots there."""
    parser = argparse.ArgumentParser(description=main.__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("paths", nargs="+")
    parser.add_argument("--all", action="store_true", help="also take desktop dark and phone light")
    options = parser.parse_args()
    options.directory.mkdir(parents=True, exist_ok=True)
    if not (options.directory / "store.db").exists():
        fill(options.directory / "store.db")
    with serving(options.directory) as service, chromium() as browser:
        page = browser.new_page(base_url=f"http://{HOST}:{service.port}")
        page.goto("/admin")
        sign_in(page, service.admin)
        for path in options.paths:
            visit(page, path)
            expect(page.get_by_text("Statistics are still being computed")).to_have_count(0, timeout=60_000)
            for width, scheme in VARIANTS if options.all else VARIANTS[:2]:
                show_as(page, width, scheme)
                name = re.sub(r"\W+", "-", f"{path} {width} {scheme}").strip("-")
                page.screenshot(path=options.directory / f"{name}.png", full_page=True)


if __name__ == "__main__":
    main()
