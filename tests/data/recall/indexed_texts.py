"""A store with indexed texts, and queries that find them."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.library import Tessera
from tests.support.harness import StoreHarness

TEXTS = {
    "english": "The payments service restarts at night, see the runbook.",
    "german": "Straßenbahnen fahren über Größe hinaus.",
    "french": "Le café est fermé à Noël.",
    "russian": "Сервер перезапускается ночью.",
    "arabic": "الخادم يعمل في الليل",
    "hebrew": "השרת פועל בלילה",
    "hindi": "सर्वर रात में हिन्दी बोलता है",
    "korean": "서버는 밤에 다시 시작합니다",
    "greek": "διακομιστής ξεκινά τη νύχτα",
    "japanese": "サーバーは夜間に再起動します。東京都の設定です。",
    "chinese": "服务器在夜间重新启动。数据库也是。",
    "thai": "เซิร์ฟเวอร์เริ่มใหม่ตอนกลางคืน",
    "burmese": "ဆာဗာသည်ညအချိန်တွင်ပြန်စသည်",
}
ASKED = [
    ("payments SERVICE", "english"), ("straßenbahnen", "german"), ("grosse", "german"),
    ("cafe noel", "french"), ("сервер", "russian"), ("الليل", "arabic"),
    ("בלילה", "hebrew"), ("हिन्दी", "hindi"), ("서버는", "korean"),
    ("νυχτα", "greek"), ("再起動", "japanese"), ("東京都", "japanese"),
    ("サーバー", "japanese"), ("数据库", "chinese"), ("夜间重新启动", "chinese"),
    ("เริ่ม", "thai"), ("กลางคืน", "thai"), ("အချိန်", "burmese"), ("動し", "japanese"),
]  # fmt: skip


def refs(shop: Tessera, query: str, **how: Any) -> list[str]:
    """Return the refs of the results, best first."""
    return [noun.ref for noun in shop.search_nouns(query, **how)]


@pytest.fixture
def indexed_store(harness: StoreHarness) -> Tessera:
    """A store with a text of each language, reflexes and a dead end among them."""
    for name, text in TEXTS.items():
        harness.store.put_record("texts", name, {"body": text, "note": "title: (a OR b*) AND NOT \"c\" 'é'"})
        harness.store.put_record("tessera.reflexes", name, {"trigger": text, "step": 1})
    harness.dead(kind="a", brief={"title": "東京 é"})
    return harness.store
