"""The web UI links to the hits of the `search` operation."""

import html
import re

import pytest

import tessera
from tests.search.scene import fill
from tests.server.pages.page_parts import links


@pytest.mark.costly
def test_the_search_box_leads_to_every_hit(service, queue, ui_client):
    with tessera.open(service.store) as store:
        fill(store, queue)
    for scopes, number in ((["view", "store"], 7), (["view"], 2)):
        ui = ui_client(service.key(queues=[queue], scopes=scopes))
        (search,) = (link for link in links(ui.get("/admin/tasks?text=thumbnails")) if "/search" in link)
        found = re.findall(r'class="about"><a href="([^"]+)"', ui.http.get(search).text)

        assert len(set(found)) == number
        for link in found:
            ui.get(html.unescape(link))
