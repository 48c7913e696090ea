"""The model APIs that agent programs call.

Claude Code uses Anthropic's Messages, Codex uses OpenAI's Responses, and opencode uses OpenAI's Chat
Completions.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Protocol

from tests.support import tool_rules
from tests.system.agents import code_mode
from tests.system.agents.scripts import Say, Step

Document = dict[str, Any]


@dataclass(frozen=True)
class Request:
    """A model request in an API-independent form."""

    api: str
    tools: tuple[str, ...]  # those whose definitions the model has seen
    prompts: tuple[str, ...]  # messages to the model from users, other sessions and the program itself
    call_id: str | None  # the tool call whose result is new in this request
    answer: str  # the result of that call
    document: Document  # the original request body


class Api(Protocol):
    """A model provider's wire format."""

    def request(self, payload: Document) -> Request:
        """Parse a request body."""

    def response(self, payload: Document, call_id: str, step: Step) -> Document:
        """Build a non-streaming response."""

    def events(self, payload: Document, call_id: str, step: Step) -> list[Document | str]:
        """Build the events of a streaming response."""


def new_id(prefix: str) -> str:
    """Return a unique id with the given prefix."""
    return prefix + uuid.uuid4().hex[:20]


def text_of(content: Any) -> str:
    """Return the text of a message's content, which may consist of nested parts."""
    if isinstance(content, str):
        return content
    if isinstance(content, list):
        return "\n".join(text_of(part) for part in content)
    if isinstance(content, dict):
        return text_of(content.get("text", content.get("content", content.get("output", ""))))
    return ""


def refusals(tools: list[Document], namespace: str = "") -> Iterator[str]:
    """Yield the reasons for which a provider would refuse Tessera's tools in a request of any API."""
    for entry in tools:
        tool = entry.get("function", entry)
        name = tool.get("name", "")
        if "tools" in tool:
            yield from refusals(tool["tools"], name)
        elif "tessera" in namespace + name:
            yield from tool_rules.refusals(name, tool.get("input_schema") or tool["parameters"])


class Messages:
    """Anthropic's Messages API."""

    def request(self, payload: Document) -> Request:
        prompts = []
        call_id = None
        answer = ""
        for message in payload["messages"]:
            if message["role"] == "assistant":
                call_id = None
                answer = ""
                continue
            content = message["content"]
            for block in [{"type": "text", "text": content}] if isinstance(content, str) else content:
                if block["type"] == "tool_result":
                    call_id = block["tool_use_id"]
                    answer = text_of(block.get("content", ""))
                elif block["type"] == "text":
                    prompts.append(block["text"])
        tools = tuple(tool["name"] for tool in payload.get("tools", []))
        return Request("messages", tools, tuple(prompts), call_id, answer, payload)

    def _block(self, call_id: str, step: Step) -> tuple[Document, str]:
        if isinstance(step, Say):
            return {"type": "text", "text": step.text}, "end_turn"
        return {
            "type": "tool_use",
            "id": call_id,
            "name": step.tool,
            "input": dict(step.arguments),
        }, "tool_use"

    def response(self, payload: Document, call_id: str, step: Step) -> Document:
        block, stop = self._block(call_id, step)
        earlier = () if isinstance(step, Say) else step.preceded_by
        return {
            "id": new_id("msg_"),
            "type": "message",
            "role": "assistant",
            "model": payload.get("model"),
            "content": [*(self._block(new_id("call_"), each)[0] for each in earlier), block],
            "stop_reason": stop,
            "stop_sequence": None,
            "usage": {"input_tokens": 10, "output_tokens": 5},
        }

    def events(self, payload: Document, call_id: str, step: Step) -> list[Document | str]:
        response = self.response(payload, call_id, step)
        stop = {"stop_reason": response["stop_reason"], "stop_sequence": None}
        return [
            {"type": "message_start", "message": {**response, "content": [], "stop_reason": None}},
            *(event for each in enumerate(response["content"]) for event in self._block_events(*each)),
            {"type": "message_delta", "delta": stop, "usage": {"output_tokens": 5}},
            {"type": "message_stop"},
        ]

    def _block_events(self, index: int, block: Document) -> list[Document]:
        if block["type"] == "text":
            empty = {"type": "text", "text": ""}
            delta = {"type": "text_delta", "text": block["text"]}
        else:
            empty = {**block, "input": {}}
            delta = {"type": "input_json_delta", "partial_json": json.dumps(block["input"])}
        return [
            {"type": "content_block_start", "index": index, "content_block": empty},
            {"type": "content_block_delta", "index": index, "delta": delta},
            {"type": "content_block_stop", "index": index},
        ]


class Responses:
    """OpenAI's Responses API. Codex puts the tools of each MCP server in a namespace."""

    def _definitions(self, payload: Document) -> list[Document]:
        """Return the tools and namespaces. Codex's default model gets them as a part of its input."""
        return [tool for part in (payload, *payload["input"]) for tool in part.get("tools", [])]

    def _nested_tools(self, payload: Document) -> list[str]:
        """Return the tools that the model can call from JavaScript without a further look-up."""
        if code_mode.EXEC not in self._tools(payload):
            return []
        results = [item for item in payload["input"] if item.get("type") == "custom_tool_call_output"]
        return [*code_mode.declared(json.dumps([self._definitions(payload), results])), code_mode.LOOK_UP]

    def _tools(self, payload: Document) -> dict[str, tuple[str | None, str]]:
        """Map each tool's qualified name to its namespace and short name."""
        found: dict[str, tuple[str | None, str]] = {}
        for tool in self._definitions(payload):
            if tool["type"] == "namespace":
                found |= {
                    f"{tool['name']}__{member['name']}": (tool["name"], member["name"])
                    for member in tool["tools"]
                }
            else:
                name = tool.get("name", tool["type"])
                found[name] = None, name
        return found

    def request(self, payload: Document) -> Request:
        prompts = []
        call_id = None
        answer = ""
        for item in payload["input"]:
            kind = item.get("type", "message")
            if kind.endswith("call_output"):
                call_id = item["call_id"]
                answer = code_mode.printed(text_of(item["output"]))
            elif kind == "message" and item["role"] == "user":
                prompts.append(text_of(item["content"]))
                if prompts[-1].startswith("<turn_aborted>"):  # what follows is a new prompt
                    call_id = None
                    answer = ""
            elif item.get("role") != "developer":  # Codex's own notices can follow a tool's result
                call_id = None
                answer = ""
        # The default model gets its tools even when it is asked for a title.
        is_title = "title" in payload.get("text", {}).get("format", {}).get("schema", {}).get("required", ())
        tools = () if is_title else (*self._nested_tools(payload), *self._tools(payload))
        return Request("responses", tools, tuple(prompts), call_id, answer, payload)

    def response(self, payload: Document, call_id: str, step: Step) -> Document:
        item: Document
        if isinstance(step, Say):
            content = [{"type": "output_text", "text": step.text, "annotations": []}]
            item = {"type": "message", "role": "assistant", "id": new_id("m_"), "content": content}
        elif step.tool not in self._tools(payload):
            namespace, name = self._tools(payload)[code_mode.EXEC]
            item = {
                "type": "custom_tool_call",
                "id": new_id("ctc_"),
                "call_id": call_id,
                "namespace": namespace,
                "name": name,
                "input": code_mode.source(step),
            }
        else:
            namespace, name = self._tools(payload)[step.tool]
            item = {
                "type": "function_call",
                "id": new_id("fc_"),
                "call_id": call_id,
                "name": name,
                "arguments": json.dumps(step.arguments),
            }
            item |= {"namespace": namespace} if namespace else {}
        usage = {
            "input_tokens": 10,
            "input_tokens_details": None,
            "output_tokens": 5,
            "output_tokens_details": None,
            "total_tokens": 15,
        }
        item["status"] = "completed"
        return {
            "id": new_id("resp_"),
            "object": "response",
            "status": "completed",
            "output": [item],
            "usage": usage,
        }

    def events(self, payload: Document, call_id: str, step: Step) -> list[Document | str]:
        response = self.response(payload, call_id, step)
        (item,) = response["output"]
        return [
            {"type": "response.created", "response": {"id": response["id"]}},
            {"type": "response.output_item.added", "output_index": 0, "item": item},
            {"type": "response.output_item.done", "output_index": 0, "item": item},
            {"type": "response.completed", "response": response},
        ]


class ChatCompletions:
    """OpenAI's Chat Completions API."""

    def request(self, payload: Document) -> Request:
        prompts = []
        call_id = None
        answer = ""
        for message in payload["messages"]:
            if message["role"] == "tool":
                call_id = message["tool_call_id"]
                answer = text_of(message["content"])
            else:
                call_id = None
                answer = ""
            if message["role"] == "user":
                prompts.append(text_of(message["content"]))
        tools = tuple(tool["function"]["name"] for tool in payload.get("tools", []))
        return Request("chat", tools, tuple(prompts), call_id, answer, payload)

    def _reply(self, call_id: str, step: Step) -> tuple[Document, str]:
        if isinstance(step, Say):
            return {"role": "assistant", "content": step.text}, "stop"
        function = {"name": step.tool, "arguments": json.dumps(step.arguments)}
        calls = [{"index": 0, "id": call_id, "type": "function", "function": function}]
        return {"role": "assistant", "content": None, "tool_calls": calls}, "tool_calls"

    def response(self, payload: Document, call_id: str, step: Step) -> Document:
        reply, finish = self._reply(call_id, step)
        choices = [{"index": 0, "message": reply, "finish_reason": finish}]
        return {
            "id": "c1",
            "object": "chat.completion",
            "created": 0,
            "model": "scripted",
            "choices": choices,
        }

    def events(self, payload: Document, call_id: str, step: Step) -> list[Document | str]:
        reply, finish = self._reply(call_id, step)
        base = {"id": "c1", "object": "chat.completion.chunk", "created": 0, "model": "scripted"}
        usage = {"prompt_tokens": 10, "completion_tokens": 5, "total_tokens": 15}
        return [
            {**base, "choices": [{"index": 0, "delta": reply, "finish_reason": None}]},
            {**base, "choices": [{"index": 0, "delta": {}, "finish_reason": finish}], "usage": usage},
            "[DONE]",
        ]


APIS: dict[str, Api] = {
    "/messages": Messages(),
    "/responses": Responses(),
    "/chat/completions": ChatCompletions(),
}
