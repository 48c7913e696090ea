"""A scripted stand-in for OpenAI's streamed chat completions, so that the example needs no account."""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from typing import Annotated, Any

from fastapi import Body, FastAPI
from fastapi.responses import StreamingResponse

WORD_SECONDS = 0.1
PROMPT_TOKENS = 1_500  # as if there were a long system prompt, so that eight calls spend the budget
STORY = (
    "Once upon a time a worker was killed in the middle of a sentence, and another worker took over its "
    "task, withdrew the unfinished words and told the story again, so that the reader saw it exactly once."
)

api = FastAPI()


def reply_to(messages: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the deltas of the reply to the last message."""
    last = messages[-1]["content"]
    if messages[-1]["role"] == "tool":
        text = "Then I will leave it." if "declined" in last else "The reports are above."
    elif topic := re.match("Report on (.+)", last):
        text = f"There is more to say about {topic[1]} than a scripted model will ever know."
    elif topics := re.match("research (.+)", last, re.IGNORECASE):
        function = {"name": "Research", "arguments": json.dumps({"topics": re.split(", | and ", topics[1])})}
        call = {"index": 0, "id": f"call_{len(messages)}", "type": "function", "function": function}
        return [{"tool_calls": [call]}]
    elif "story" in last.lower():
        text = STORY
    else:
        text = f"You said: {last}"
    return [{"content": word} for word in re.findall(r"\S+\s*", text)]


@api.post("/chat/completions")
def complete(request: Annotated[dict[str, Any], Body()]) -> StreamingResponse:
    def event(**fields: Any) -> str:
        chunk = {"id": "scripted", "object": "chat.completion.chunk", "created": 0, "model": request["model"]}
        return f"data: {json.dumps(chunk | fields)}\n\n"

    async def events() -> AsyncIterator[str]:
        deltas = reply_to(request["messages"])
        for delta in [{"role": "assistant"}, *deltas]:
            yield event(choices=[{"index": 0, "delta": delta}])
            await asyncio.sleep(WORD_SECONDS)
        reason = "tool_calls" if "tool_calls" in deltas[0] else "stop"
        yield event(choices=[{"index": 0, "delta": {}, "finish_reason": reason}])
        if request.get("stream_options", {}).get("include_usage"):
            usage = {"prompt_tokens": PROMPT_TOKENS, "completion_tokens": len(deltas)}
            yield event(choices=[], usage=usage | {"total_tokens": sum(usage.values())})
        yield "data: [DONE]\n\n"

    return StreamingResponse(events(), media_type="text/event-stream")
