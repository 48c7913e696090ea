"""The record that declares a tool."""

from tessera.mcp.short_tools import TOOLS


def test_adapting_a_tool_leaves_the_original_alone() -> None:
    adapted = TOOLS["split"].adapted(description="Divide.", omitted=["task_id"], optional=["task_id"])
    del adapted.takes["properties"]["children"]["items"]

    assert adapted.listed()["description"] == "Divide."
    assert "task_id" not in [*adapted.takes["properties"], *adapted.takes["required"]]
    assert "task_id" in TOOLS["split"].takes["required"]
    assert "items" in TOOLS["split"].takes["properties"]["children"]
