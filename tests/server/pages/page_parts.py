"""Read the links and tables of a page."""

from __future__ import annotations

import html
import re

from tests.server.pages.ui_client import Page, UiClient


def table(ui: UiClient, path: str, label: str) -> list[list[str]]:
    """Return a table's rows: the first link of each, then the text of its cells."""
    response = ui.http.get(path)
    assert response.status_code == 200, response.text
    body = response.text.split(f'role="region" aria-label="{label}"')[1].split("</tbody>")[0]
    return [
        [
            html.unescape(next(iter(re.findall(r'href="([^"]*)"', row)), "")),
            *(
                html.unescape(re.sub(r"<[^>]*>", "", cell)).strip()
                for cell in re.findall(r"<t[hd]\b[^>]*>(.*?)</t[hd]>", row, re.DOTALL)
            ),
        ]
        for row in body.split("<tbody>")[1].split("<tr")[1:]
    ]


def links(page: Page) -> list[str]:
    """Return the addresses that a page links to."""
    return [str(given["href"]) for given in page.named("a")]
