"""Find the model responses in a step's result and inputs, and recognise those that were paid for already.

A response's *envelope* is the set of fields that its provider puts around the usage. It distinguishes a
response from an application's own data with token usage, such as a billing row.

Why: docs/decisions/applications.md#charges
"""

from __future__ import annotations

import gc
import threading
from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, lru_cache
from itertools import chain
from typing import Any, Final

from tessera.core.documents.plain_json import fields_of
from tessera.durable.costs.model_calls import RESPONSE_FIELDS, ModelCall, calls_in, field_at
from tessera.durable.history.entries import Entry, Outcome, digest
from tessera.durable.inputs.objects import SCALARS
from tessera.durable.inputs.snapshot import Snapshot
from tessera.durable.stored.objects import flat_fields

_GEMINI_ID: Final = ("response_id", "responseId")
_ID: Final = ("id", *_GEMINI_ID, "provider_response_id")
_SEQUENCES: Final = (list, tuple, deque)
_PLAIN: Final = SCALARS | {dict, list, tuple}
_SKIMMED_LEVELS_MAX: Final = 12
_FINAL_STATUSES: Final = ("completed", "incomplete", "failed", "cancelled", "requires_action")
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


@dataclass
class Response:
    """A model's response, and where it was found.

    Attributes:
        is_nested: True if it is only a part of a step's result.
        is_batched: True if it is inside the result of a batch job.
        in_conversation: True if it is one of a framework's messages, beside those of the user.
        is_doubtful: True if it is nested without a provider's envelope, so it may be the application's data.
    """

    value: object
    calls: list[ModelCall]
    is_nested: bool = False
    is_batched: bool = False
    in_conversation: bool = False
    is_doubtful: bool = False

    @cached_property
    def id(self) -> str | None:
        """The id that its provider has given it, if any."""
        return field_at(self.value, *_ID, kind=str) or None

    @cached_property
    def key(self) -> str | None:
        """What identifies it and its copies. Some servers repeat their ids, so the id is not enough."""
        created = field_at(self.value, "created", "created_at", kind=int | float) or 0
        return self.id and digest(self.id, float(created), self.calls[0].tokens)[:16]

    @property
    def is_retrievable(self) -> bool:
        """True if its provider returns it again on request, at no cost."""
        return self.is_batched or field_at(self.value, "status", kind=str) in _FINAL_STATUSES

    def is_copy_of(self, other: object) -> bool:
        """Return True if `other` has the same id, and is equal or in another form, such as a dump."""
        if self.id is None or self.id != field_at(other, *_ID, kind=str):
            return False
        with suppress(ValueError):  # arrays compare item by item
            return type(other) is not type(self.value) or other == self.value
        return False


def responses_in(
    result: object, model: str | None = None, provider: str | None = None, *, is_paid: bool = False
) -> list[Response]:
    """Return `result` if it is a response, or else the distinct responses inside it.

    With `is_paid`, the application has declared them to be paid calls, so none is doubtful.
    """
    if type(result) in SCALARS or (model is None and _is_ordinary_data(result)):
        return []
    if calls := calls_in(result, model, provider):
        return [Response(result, calls)]
    distinct: dict[object, Response] = {}
    forms: dict[str, type] = {}
    for response in _nested(result, model, provider, is_paid):
        value = response.value
        if response.is_doubtful:  # it must not replace a response with the same id
            distinct[id(value)] = response
            continue
        if response.key and forms.setdefault(response.key, type(value)) is not type(value):
            continue  # a response beside its own dump
        # The chunks of a stream share an id, and the last one has the total.
        is_streamed = field_at(value, *_GEMINI_ID, kind=str) or _is_chunk(value)
        is_unique = response.id and (is_streamed or response.is_retrievable)
        distinct[response.id if is_unique else id(value)] = response
    return list(distinct.values())


def _is_ordinary_data(value: Any) -> bool:
    """Return True for simple data that cannot hold a response, without a Python call for each item."""
    if (fields := flat_fields(value)) is not None:
        return RESPONSE_FIELDS.isdisjoint(fields) and not _may_compute_usage(value.__class__)
    level: list[Any] = [value]
    for _ in range(_SKIMMED_LEVELS_MAX):
        kinds = set(map(type, level))
        if kinds <= SCALARS:
            return True
        if not kinds <= _PLAIN:
            return False
        containers = {id(item): item for item in level if type(item) not in SCALARS}.values()
        keys = chain.from_iterable([item for item in containers if type(item) is dict])
        if not RESPONSE_FIELDS.isdisjoint(keys):
            return False
        level = gc.get_referents(*containers)
    return False


@lru_cache(maxsize=1024)
def _may_compute_usage(kind: Any) -> bool:
    """Return True if a class without base classes may provide a response's fields, as by a property."""
    return not vars(kind).keys().isdisjoint({*RESPONSE_FIELDS, "__getattr__", "__getattribute__"})


def _nested(result: object, model: str | None, provider: str | None, is_paid: bool) -> Iterator[Response]:
    """Yield the responses at any depth inside a step's result, breadth first."""
    pending = deque([(result, False)])
    seen = {id(result): result}
    while pending:
        holder, is_batched = pending.popleft()
        parts = _parts(holder)
        if SCALARS.issuperset(map(type, parts)):
            continue
        is_batched = is_batched or _is_batch_result(holder)
        responses = []
        for part in parts:
            if type(part) in SCALARS or id(part) in seen:
                continue
            seen[id(part)] = part
            if _may_be_response(part) and (calls := calls_in(part, model, provider, is_batched=is_batched)):
                if is_paid or is_batched or _has_envelope(part):
                    responses.append((part, calls))
                    continue
                yield Response(part, calls, is_nested=True, is_doubtful=True)
            pending.append((part, is_batched))
        in_conversation = bool(responses) and any(map(_is_user_message, parts))
        for part, calls in responses:
            yield Response(
                part, calls, is_nested=True, is_batched=is_batched, in_conversation=in_conversation
            )


def _parts(value: object) -> Collection[Any]:
    """Return the items of a container, or the fields of a dataclass, struct or model."""
    if isinstance(value, dict):
        return list(value.values())
    if isinstance(value, _SEQUENCES):
        return value
    try:
        return (fields_of(value) or {}).values()
    except Exception:  # a field can be unset, or a property that raises anything
        return ()


def _may_be_response(value: object) -> bool:
    """Return False for most values that are not responses, far faster than `calls_in`."""
    if type(value) in SCALARS or type(value) in _SEQUENCES:
        return False
    if isinstance(value, dict):
        return not RESPONSE_FIELDS.isdisjoint(value)
    if isinstance(value, BaseException) or hasattr(type(value), "usage"):
        return True
    names = getattr(type(value), "__slots__", ())
    return not RESPONSE_FIELDS.isdisjoint(field_at(value, "__dict__") or names)


def _is_batch_result(value: object) -> bool:
    """Return True for the envelope in which OpenAI, Anthropic or Gemini returns a batch job's response."""
    if not isinstance(value, dict):
        return type(value).__name__.removeprefix("Beta") in (
            "InlinedResponse",
            "MessageBatchIndividualResponse",
        )
    if "custom_id" in value:
        return field_at(value, "response.status_code", "result.type") is not None
    if "key" in value:
        return len(value) == 2 and field_at(value, "response.usageMetadata") is not None
    return "inlined_responses" in value or "inlinedResponses" in value


def _is_user_message(value: object) -> bool:
    return field_at(value, "type", "kind", kind=str) in ("human", "request")  # LangChain, Pydantic AI


def possible_responses(inputs: Iterable[Snapshot]) -> dict[int, object]:
    """Return what may be a response among a step's inputs as they were before it ran, by `id`."""
    values: list[object] = []
    for snapshot in inputs:
        values.append(snapshot.value)
        for copy in snapshot.before.values():
            values += _parts(copy)
        for containers, _ in snapshot.plain.values():
            values += containers
    return {id(value): value for value in values if _may_be_response(value)}


class KnownCalls:
    """The calls that one try of a step must not be charged for if it returns them."""

    def __init__(self) -> None:
        self._ids: defaultdict[tuple[int, int], Counter[str | None]] = defaultdict(Counter)  # by tokens

    def add(self, response: Response) -> None:
        """Remember the calls of a response."""
        for call in response.calls:
            self._ids[call.tokens][response.id] += 1

    def take(self, response: Response, call: ModelCall) -> bool:
        """Return True if a call is known. Unless both have an id, a known call matches only once."""
        ids = self._ids[call.tokens]
        if response.id and response.id in ids:
            return True
        # Prefer a known call without an id. A response without an id may also match any other.
        match = None if response.id or None in ids else next(iter(ids), None)
        if match not in ids:
            return False
        ids[match] -= 1
        if not ids[match]:
            del ids[match]
        return True


class ChargedResponses:
    """The responses that a task's steps have been charged for, in this run and in earlier ones."""

    def __init__(self, entries: Sequence[Entry] = ()) -> None:
        self._entries = entries  # the history's own list, which grows
        self._entries_read = 0
        self._keys: dict[str, bool] = {}  # as in `Outcome.responses`
        self._lock = threading.RLock()

    def __contains__(self, key: str | None) -> bool:
        with self._lock:
            entries = self._entries[self._entries_read :]
            self._entries_read += len(entries)
            for entry in entries:
                if isinstance(entry.event, Outcome):
                    self._keys.update(entry.event.responses or {})
            return key in self._keys

    def claim(self, key: str, *, may_recur: bool) -> bool:
        """Note that a response is being charged. Return False if it has been, and must not be again.

        A repeated key means a repeated response only if either one `may_recur`. Otherwise, a mock or a local
        server has given the same response to two requests.
        """
        with self._lock:
            if key in self and (may_recur or self._keys[key]):
                return False
            self._keys[key] = may_recur
            return True


def _has_envelope(value: object) -> bool:
    """Return True if a value or its usage is an SDK's object, or it is an error or a whole response."""
    return (
        isinstance(value, BaseException)
        or _is_from_sdk(value)
        or _is_from_sdk(field_at(value, "usage", "usage_metadata"))
        or field_at(value, "object", "type", kind=str) in _TAGS
        or _has_providers_id(value)
        or _has_choices(value)
        or any(all(_has_field(value, *field) for field in envelope.items()) for envelope in _ENVELOPES)
    )


def _is_chunk(value: object) -> bool:
    """Return True for a chunk of a streamed completion. Without `object`, its choices show that."""
    if tag := field_at(value, "object", kind=str):
        return bool(tag == "chat.completion.chunk")
    choices = field_at(value, "choices", kind=list)
    return choices is not None and all(field_at(choice, "delta") is not None for choice in choices)


def _is_from_sdk(value: object) -> bool:
    return any(f"{kind.__module__}.".startswith(_SDKS) for kind in type(value).__mro__)


def _has_providers_id(value: object) -> bool:
    """Return True for a stream's last chunk or a Claude message. Logs keep ids too, so one is not enough."""
    response_id = field_at(value, "id", kind=str) or ""
    if response_id.startswith("chatcmpl-"):
        return bool(field_at(value, "choices", kind=list) == [])
    blocks = field_at(value, "content", kind=list)
    has_blocks = blocks is not None and all(field_at(block, "type", kind=str) for block in blocks)
    is_tagged = field_at(value, "object", "type", kind=str) == "message"
    return response_id.startswith("msg_") and (has_blocks or is_tagged)


def _has_choices(value: object) -> bool:
    """Return True for a completion. Some servers that are compatible with OpenAI's omit `object`."""
    choices = field_at(value, "choices", kind=list) or ()
    return any(field_at(choice, "message", "delta", "finish_reason") is not None for choice in choices)


def _has_field(value: object, path: str, expected: type | str) -> bool:
    if isinstance(expected, str):
        return bool(field_at(value, path, kind=str) == expected)
    return field_at(value, path, kind=expected) is not None
