"""The local Worker runner provides the bindings in wrangler.jsonc and persists their data."""

from __future__ import annotations

from pathlib import Path

import httpx

from tests.system.cloudflare.workers import Worker, Workers

SETTINGS = """{
  // The names under which the code finds its storage.
  "main": "counter.js",
  "compatibility_date": "2026-12-01",
  "vars": { "STEP": "1" },
  "d1_databases": [{ "binding": "DB" }],
  "r2_buckets": [{ "binding": "FILES" }]
}"""
COUNTER = """export default {
  async fetch(request, env) {
    const [, , { results: [{ n }] }] = await env.DB.batch([
      env.DB.prepare("CREATE TABLE IF NOT EXISTS counter(n INTEGER NOT NULL)"),
      env.DB.prepare("INSERT INTO counter VALUES(?1)").bind(env.STEP),
      env.DB.prepare("SELECT sum(n) AS n FROM counter"),
    ]);
    const before = await (await env.FILES.get("last"))?.text();
    await env.FILES.put("last", String(n));
    return Response.json({ n, before });
  },
};"""


def test_workers_get_their_configured_bindings(tmp_path: Path) -> None:
    """Two Workers from one directory each get their own database and bucket, which survive a restart."""
    (tmp_path / "wrangler.jsonc").write_text(SETTINGS)
    (tmp_path / "counter.js").write_text(COUNTER)
    counters = [Worker(tmp_path, name=name) for name in ("a", "b")]
    with Workers(*counters, state=tmp_path / "state") as workers:
        responses = [httpx.get(workers.urls[index]).json() for index in (0, 0, 1)]
    assert responses == [{"n": 1}, {"n": 2, "before": "1"}, {"n": 1}]
    with Workers(*counters, state=tmp_path / "state") as workers:
        assert httpx.get(workers.urls[0]).json() == {"n": 3, "before": "2"}
