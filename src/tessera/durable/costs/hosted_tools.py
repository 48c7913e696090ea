"""Count the uses of tools that a provider runs, and bills in addition to a response's tokens."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from tessera.durable.costs.usage_formats import amount, find

WEB_SEARCH: Final = "web search"
FILE_SEARCH: Final = "file search"
_TOOL_UNITS: Final = {WEB_SEARCH: "web_searches", FILE_SEARCH: "storage_searches"}  # in the price list
# The billed tools, by the names that providers and frameworks give to their calls.
_TOOLS: Final = {
    "web_search": WEB_SEARCH,
    "google_search": WEB_SEARCH,
    "file_search": FILE_SEARCH,
    "x_search": "X search",
    "google_maps": "maps",
    "retrieval": "retrieval",
    "image_generation": "image generation",
    "code_interpreter": "container",
    "code_execution": "container",
    "bash_code_execution": "container",
    "text_editor_code_execution": "container",
}
_ITEMS: Final = ("output", "content", "parts", "additional_kwargs.tool_outputs")
_BILLED_PER_PROMPT: Final = ("gemini-1", "gemini-2")  # later models are billed per query
_ALWAYS_SEARCHING: Final = ("-search-preview", "-search-api")


def _hosted_tool_uses(response: object, model: str) -> Counter[str]:
    """Return the number of billed uses of each tool in a response."""
    if "gemini" in model:
        return +_gemini_uses(response, model)
    uses = _called_tools(response)
    if searches := amount(response, "tool_usage.web_search.num_requests"):
        uses[WEB_SEARCH] = searches
    elif searches == 0:  # any searches were discounted, at a price that the response does not state
        uses["discounted search"] = uses.pop(WEB_SEARCH, 0)
    if any(suffix in model for suffix in _ALWAYS_SEARCHING):
        uses[WEB_SEARCH] = 1
    is_preview = any("web_search_preview" in str(find(tool, "type")) for tool in _list(response, "tools"))
    if is_preview and model.startswith("gpt-4"):  # the listed price covers it only for reasoning models
        uses["search preview"] = uses.pop(WEB_SEARCH, 0)
    return +uses


def _called_tools(response: object) -> Counter[str]:
    items = (item for path in _ITEMS for item in _list(response, path))
    return Counter(filter(None, map(_tool_of, items)))


def _tool_of(item: object) -> str | None:
    """Return the billed tool that a part of a response calls, or None."""
    kind = find(item, "type", "part_kind", kind=str) or ""
    is_reading = find(item, "action.type", "args.type") in ("open_page", "find_in_page", "find")
    if is_reading or find(item, "status") == "failed":
        return None
    if kind == "shell_call":
        return "container" if find(item, "environment.container_id") else None
    if kind in ("server_tool_use", "server_tool_call", "builtin-tool-call"):
        return _TOOLS.get(find(item, "name", "tool_name", kind=str))
    return _TOOLS.get(kind.removesuffix("_call")) if kind.endswith("_call") else None


def _gemini_uses(response: object, model: str) -> Counter[str]:
    """Count Gemini's grounding. Its code execution and file search cost only tokens."""
    uses: Counter[str] = Counter()
    for tool in _list(response, "usage.grounding_tool_count"):
        uses[_TOOLS.get(find(tool, "type"), "grounding")] += amount(tool, "count") or 0
    for holder in (*_list(response, "candidates"), find(response, "response_metadata")):
        grounding = find(holder, "grounding_metadata", "groundingMetadata")
        web_queries = _list(grounding, "web_search_queries", "webSearchQueries")
        image_queries = _list(grounding, "image_search_queries", "imageSearchQueries")
        sources = _list(grounding, "grounding_chunks", "groundingChunks")
        queries = len({*web_queries} - {""}) + len({*image_queries} - {""})
        if not queries and any(find(source, "web") for source in sources):
            uses["grounding"] += 1
        uses[WEB_SEARCH] += queries
        uses["maps"] += any(find(source, "maps") for source in sources)
        uses["retrieval"] += len(_list(grounding, "retrieval_queries", "retrievalQueries"))
    if not uses.total():  # without counts, the calls show only that there is a fee
        kinds = [find(step, "type") for step in _list(response, "steps", "outputs")]
        uses["grounding"] = kinds.count("google_search_call") + kinds.count("google_maps_call")
    if any(prefix in model for prefix in _BILLED_PER_PROMPT):
        uses[WEB_SEARCH] = min(uses[WEB_SEARCH], 1)
    return uses


def _list(value: object, *paths: str) -> list[Any]:
    return find(value, *paths, kind=list) or []
