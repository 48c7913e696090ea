"""Terminal output for the best matches of `tessera search`."""

from __future__ import annotations

from tessera import models
from tessera.cli.common.command_lines import command
from tessera.cli.common.text_layout import Group, Renderable, Text, flowed, view
from tessera.core.text.safe_text import one_line


@view
def _render_hits(response: models.SearchHits) -> Renderable:
    """Render each hit with its summary, and the command that reads it."""
    return Group(*map(_hit, response.hits)) if response.hits else Text("No matches.")


def _hit(hit: models.SearchHit) -> Renderable:
    kind = hit.kind.replace("_", " ").capitalize()
    return Group(
        Text(f"{kind}: {one_line(hit.title)}", "bold"),
        *(Text(flowed(f"  {one_line(line)}")) for line in hit.summary.splitlines() if line.strip()),
        Text(f"  {command(*_reading_command(hit))}", "dim"),
        Text(),
    )


def _reading_command(hit: models.SearchHit) -> list[str]:
    match hit.kind:
        case "result" | "dead_end" if hit.task_id:
            return ["show", hit.task_id]
        case "note":
            return ["notes", "list", "--id", hit.ref]
        case "feed_item":
            feed, _, cursor = hit.ref.partition("/")
            return ["feeds", "poll", feed, "--after", str(int(cursor) - 1), "--limit", "1"]
    offset = ["--first", str(hit.first)] if hit.first else []
    home = [] if hit.kind == "file" else ["--home", "store"]  # a bucket may have the same name
    return ["documents", "read", hit.ref, *offset, *home]
