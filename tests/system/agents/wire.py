"""How agent programs ask a model, and how it answers: Claude Code over Anthropic's Messages, Codex over
OpenAI's Responses, opencode over OpenAI's Chat Completions.
"""

from __future__ import annotations

import json
import uuid
from dataclasses import dataclass
from typing import Any, Protocol

from tests.system.agents.scripts import Say, Step

Document = dict[str, Any]


@dataclass(frozen=True)
class Request:
    """One request, the same for every program."""

    api: str
    tools: tuple[str, ...]
    prompts: tuple[str, ...]  # what people, other sessions and the program itself have said to the model
    call_id: str | None  # the call whose answer is new in this request
    answer: str  # what that call answered
    document: Document  # the request as it came


class Api(Protocol):
    """One way to ask a model."""

    def request(self, asked: Document) -> Request:
        """What is asked."""

    def whole(self, asked: Document, call_id: str, step: Step) -> Document:
        """The answer as one document."""

    def events(self, asked: Document, call_id: str, step: Step) -> list[Document | str]:
        """The answer as a stream."""


def new_id(prefix: str) -> str:
    """An id that no other answer has."""
    return prefix + uuid.uuid4().hex[:20]


def text_of(content: Any) -> str:
    """The words in a message's content, whatever its parts are."""
    if isinstance(content, str):
        return content
    if isinstance(content, list):
        return "\n".join(text_of(part) for part in content)
    if isinstance(content, dict):
        return text_of(content.get("text", content.get("content", content.get("output", ""))))
    return ""


class Messages:
    """Anthropic's Messages."""

    def request(self, asked: Document) -> Request:
        prompts, call_id, answer = [], None, ""
        for message in asked["messages"]:
            if message["role"] == "assistant":
                call_id, answer = None, ""
                continue
            content = message["content"]
            for block in [{"type": "text", "text": content}] if isinstance(content, str) else content:
                if block["type"] == "tool_result":
                    call_id, answer = block["tool_use_id"], text_of(block.get("content", ""))
                elif block["type"] == "text":
                    prompts.append(block["text"])
        tools = tuple(tool["name"] for tool in asked.get("tools", []))
        return Request("messages", tools, tuple(prompts), call_id, answer, asked)

    def _block(self, call_id: str, step: Step) -> tuple[Document, str]:
        if isinstance(step, Say):
            return {"type": "text", "text": step.text}, "end_turn"
        return {
            "type": "tool_use",
            "id": call_id,
            "name": step.tool,
            "input": dict(step.arguments),
        }, "tool_use"

    def whole(self, asked: Document, call_id: str, step: Step) -> Document:
        block, stop = self._block(call_id, step)
        return {
            "id": new_id("msg_"),
            "type": "message",
            "role": "assistant",
            "model": asked.get("model"),
            "content": [block],
            "stop_reason": stop,
            "stop_sequence": None,
            "usage": {"input_tokens": 10, "output_tokens": 5},
        }

    def events(self, asked: Document, call_id: str, step: Step) -> list[Document | str]:
        whole = self.whole(asked, call_id, step)
        (block,) = whole["content"]
        if isinstance(step, Say):
            empty, delta = {"type": "text", "text": ""}, {"type": "text_delta", "text": step.text}
        else:
            empty = {**block, "input": {}}
            delta = {"type": "input_json_delta", "partial_json": json.dumps(block["input"])}
        stop = {"stop_reason": whole["stop_reason"], "stop_sequence": None}
        return [
            {"type": "message_start", "message": {**whole, "content": [], "stop_reason": None}},
            {"type": "content_block_start", "index": 0, "content_block": empty},
            {"type": "content_block_delta", "index": 0, "delta": delta},
            {"type": "content_block_stop", "index": 0},
            {"type": "message_delta", "delta": stop, "usage": {"output_tokens": 5}},
            {"type": "message_stop"},
        ]


class Responses:
    """OpenAI's Responses, with the tools of a server in a namespace, as Codex sends them."""

    def _tools(self, asked: Document) -> dict[str, tuple[str | None, str]]:
        """Each tool's namespace and name, by what a script may call it."""
        found: dict[str, tuple[str | None, str]] = {}
        for tool in asked.get("tools", []):
            if tool["type"] == "namespace":
                found |= {
                    f"{tool['name']}__{one['name']}": (tool["name"], one["name"]) for one in tool["tools"]
                }
            else:
                name = tool.get("name", tool["type"])
                found[name] = None, name
        return found

    def request(self, asked: Document) -> Request:
        prompts, call_id, answer = [], None, ""
        for item in asked["input"]:
            kind = item.get("type", "message")
            if kind.endswith("call_output"):
                call_id, answer = item["call_id"], text_of(item["output"])
            elif kind == "message" and item["role"] == "user":
                prompts.append(text_of(item["content"]))
                if prompts[-1].startswith("<turn_aborted>"):  # what follows is a new prompt
                    call_id, answer = None, ""
            else:
                call_id, answer = None, ""
        return Request("responses", tuple(self._tools(asked)), tuple(prompts), call_id, answer, asked)

    def whole(self, asked: Document, call_id: str, step: Step) -> Document:
        item: Document
        if isinstance(step, Say):
            content = [{"type": "output_text", "text": step.text, "annotations": []}]
            item = {"type": "message", "role": "assistant", "id": new_id("m_"), "content": content}
        else:
            namespace, name = self._tools(asked)[step.tool]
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

    def events(self, asked: Document, call_id: str, step: Step) -> list[Document | str]:
        whole = self.whole(asked, call_id, step)
        (item,) = whole["output"]
        return [
            {"type": "response.created", "response": {"id": whole["id"]}},
            {"type": "response.output_item.added", "output_index": 0, "item": item},
            {"type": "response.output_item.done", "output_index": 0, "item": item},
            {"type": "response.completed", "response": whole},
        ]


class ChatCompletions:
    """OpenAI's Chat Completions."""

    def request(self, asked: Document) -> Request:
        prompts, call_id, answer = [], None, ""
        for message in asked["messages"]:
            if message["role"] == "tool":
                call_id, answer = message["tool_call_id"], text_of(message["content"])
            else:
                call_id, answer = None, ""
            if message["role"] == "user":
                prompts.append(text_of(message["content"]))
        tools = tuple(tool["function"]["name"] for tool in asked.get("tools", []))
        return Request("chat", tools, tuple(prompts), call_id, answer, asked)

    def _said(self, call_id: str, step: Step) -> tuple[Document, str]:
        if isinstance(step, Say):
            return {"role": "assistant", "content": step.text}, "stop"
        function = {"name": step.tool, "arguments": json.dumps(step.arguments)}
        calls = [{"index": 0, "id": call_id, "type": "function", "function": function}]
        return {"role": "assistant", "content": None, "tool_calls": calls}, "tool_calls"

    def whole(self, asked: Document, call_id: str, step: Step) -> Document:
        said, finish = self._said(call_id, step)
        choices = [{"index": 0, "message": said, "finish_reason": finish}]
        return {
            "id": "c1",
            "object": "chat.completion",
            "created": 0,
            "model": "scripted",
            "choices": choices,
        }

    def events(self, asked: Document, call_id: str, step: Step) -> list[Document | str]:
        said, finish = self._said(call_id, step)
        base = {"id": "c1", "object": "chat.completion.chunk", "created": 0, "model": "scripted"}
        usage = {"prompt_tokens": 10, "completion_tokens": 5, "total_tokens": 15}
        return [
            {**base, "choices": [{"index": 0, "delta": said, "finish_reason": None}]},
            {**base, "choices": [{"index": 0, "delta": {}, "finish_reason": finish}], "usage": usage},
            "[DONE]",
        ]


APIS: dict[str, Api] = {
    "/messages": Messages(),
    "/responses": Responses(),
    "/chat/completions": ChatCompletions(),
}
