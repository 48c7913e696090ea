"""Distinguish a model's response from an application's own data with token usage, such as a billing row.

A response's envelope is the set of fields that its provider puts around the usage.

Why: docs/decisions/applications.md#charges
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from tessera.durable.costs.usage_formats import find

# Prefixes of module names. Applications often have their own package called `agents`.
_SDKS: Final = (
    "agents.items.", "agents.result.", "agents.run_context.", "anthropic.", "azure.ai.", "claude_agent_sdk.",
    "cohere.", "google.ai.", "google.cloud.aiplatform", "google.genai.", "google.generativeai.", "groq.",
    "langchain_core.", "litellm.", "mistralai.", "openai.", "pydantic_ai.", "vertexai.", "xai_sdk.",
)  # fmt: skip
# Values of `object` or `type`. Any other value proves nothing, because rows have such columns too.
_TAGS: Final = (
    "agent.session.turn", "chat.completion", "chat.completion.chunk", "conversation.response",
    "conversation.item.input_audio_transcription.completed", "image_edit.completed",
    "image_generation.completed", "message_delta", "realtime.response", "response.compaction",
    "text_completion", "thread.run", "thread.run.step", "transcript.text.done",
)  # fmt: skip
# For each format, the type or the value at each path.
_ENVELOPES: Final[tuple[Mapping[str, type | str], ...]] = (
    # OpenAI: responses, embeddings, images and transcriptions
    {"object": "response"},
    {"object": "list", "data": list},
    {"created": int, "data": list},
    {"text": str, "usage.type": "tokens"},
    # Anthropic: messages, and the result of Claude Code
    {"type": "message", "content": list},
    {"type": "result", "session_id": str, "num_turns": int},
    # Gemini: the API's JSON, and the SDK's dump
    {"usageMetadata": object, "candidates": list},
    {"usageMetadata": object, "promptFeedback": object},  # a blocked prompt has no candidates
    {"usageMetadata": object, "modelVersion": str, "responseId": str},
    {"usage_metadata": object, "candidates": list},
    {"usage_metadata": object, "prompt_feedback": object},
    {"usage_metadata": object, "model_version": str, "response_id": str},
    # Gemini's interactions, and xAI's gRPC API
    {"object": "interaction"},
    {"status": str, "steps": list, "usage.total_input_tokens": int},
    {"status": str, "output_text": str, "usage.total_input_tokens": int},
    {"id": str, "status": str, "outputs": list, "usage.total_input_tokens": int},
    {"id": str, "system_fingerprint": str, "outputs": list},
    # Bedrock: a reply, and the end of a stream
    {"output.message": object, "usage.inputTokens": int},
    {"metrics.latencyMs": int, "usage.inputTokens": int},
    # Cohere
    {"finish_reason": str, "usage.billed_units": object},
    # LangChain
    {"content": object, "response_metadata": dict},
    # Pydantic AI
    {"kind": "response", "parts": list},
    # The Agents SDK: a response, and a run
    {"output": list, "usage.requests": int},
    {"raw_responses": list},
)


def _has_envelope(value: object) -> bool:
    """Return True if a value or its usage is an SDK's object, or it is an error or a whole response."""
    return (
        isinstance(value, BaseException)
        or _is_from_sdk(value)
        or _is_from_sdk(find(value, "usage", "usage_metadata"))
        or find(value, "object", "type", kind=str) in _TAGS
        or _has_providers_id(value)
        or _has_choices(value)
        or any(all(_has_field(value, *field) for field in envelope.items()) for envelope in _ENVELOPES)
    )


def _is_chunk(value: object) -> bool:
    """Return True for a chunk of a streamed completion. Without `object`, its choices show that."""
    if tag := find(value, "object", kind=str):
        return bool(tag == "chat.completion.chunk")
    choices = find(value, "choices", kind=list)
    return choices is not None and all(find(each, "delta") is not None for each in choices)


def _is_from_sdk(value: object) -> bool:
    return any(f"{kind.__module__}.".startswith(_SDKS) for kind in type(value).__mro__)


def _has_providers_id(value: object) -> bool:
    """Return True for a stream's last chunk or a Claude message. Logs keep ids too, so one is not enough."""
    response_id = find(value, "id", kind=str) or ""
    if response_id.startswith("chatcmpl-"):
        return bool(find(value, "choices", kind=list) == [])
    blocks = find(value, "content", kind=list)
    has_blocks = blocks is not None and all(find(each, "type", kind=str) for each in blocks)
    is_tagged = find(value, "object", "type", kind=str) == "message"
    return response_id.startswith("msg_") and (has_blocks or is_tagged)


def _has_choices(value: object) -> bool:
    """Return True for a completion. Some servers that are compatible with OpenAI's omit `object`."""
    choices = find(value, "choices", kind=list) or ()
    return any(find(each, "message", "delta", "finish_reason") is not None for each in choices)


def _has_field(value: object, path: str, expected: type | str) -> bool:
    if isinstance(expected, str):
        return bool(find(value, path, kind=str) == expected)
    return find(value, path, kind=expected) is not None
