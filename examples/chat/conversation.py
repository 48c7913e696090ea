"""The worker's side of the chat: each conversation is one durable task."""

import json
from typing import Any

from openai import AsyncOpenAI, omit
from openai.types.chat import ChatCompletion, ChatCompletionToolParam
from pydantic import BaseModel, ValidationError

import tessera
from tessera.durable import StepStopped, emit, record_cost

# With these short leases, a killed worker's conversations continue after 5 seconds instead of 30.
app = tessera.App(queue="chat", heartbeat_seconds=1, miss_limit=3, backoff_base_seconds=1)
app.budget("tenant", usd=0.03, per="month")
provider = app.limit("provider:openai", at_once=8, per_minute=500)
client, MODEL = AsyncOpenAI(), "gpt-4o"


class Research(BaseModel):
    """The arguments of the model's only tool."""

    topics: list[str]


# Not strict, because the SDK would then raise an error for every reply that reaches the output limit.
RESEARCH: ChatCompletionToolParam = {
    "type": "function",
    "function": {
        "name": "Research",
        "description": "Write a report on each topic.",
        "parameters": Research.model_json_schema(),
    },
}


async def ask_model(messages: list[Any], has_tools: bool) -> ChatCompletion:
    """Emit the reply as it arrives, and return the whole response, whose usage counts against the budget."""
    tools, chunks = [RESEARCH] if has_tools else omit, 0
    async with client.chat.completions.stream(
        model=MODEL, messages=messages, tools=tools, stream_options={"include_usage": True}
    ) as stream:
        try:
            async for event in stream:
                if event.type == "content.delta":
                    chunks += 1
                    emit(event.delta)
        except BaseException:  # a stopped reply has no usage, so charge an estimate
            record_cost(model=MODEL, input_tokens=len(str(messages)) // 4, output_tokens=chunks)
            raise
        return stream.current_completion_snapshot  # get_final_completion() rejects a truncated reply


async def reply(context: tessera.TaskContext, name: str, messages: list[Any]) -> dict[str, Any]:
    """Return the model's next message, or as much of it as the user read before pressing Stop."""
    step = context.options(uses=provider, stoppable=True).step
    try:
        completion = await step(name, ask_model, messages, has_tools=name == "assistant")
    except StepStopped as stopped:
        return {"role": "assistant", "content": stopped.text}
    choice = completion.choices[0]
    if choice.finish_reason in ("length", "content_filter"):  # keep the text, but no unfinished tool call
        return {"role": "assistant", "content": choice.message.content or ""}
    return choice.message.to_dict(exclude_none=True)


@app.task
async def report(context: tessera.TaskContext, topic: str) -> str:
    """A child has its parent's labels, and so its tenant's budget."""
    return (await reply(context, "report", [{"role": "user", "content": f"Report on {topic}"}]))["content"]


async def research(context: tessera.TaskContext, arguments: str) -> list[str] | str:
    """Run the model's tool call if the user approves, and return the result for the model."""
    try:
        topics = Research.model_validate_json(arguments).topics
    except ValidationError:
        return "Invalid arguments: `topics` must be a list of strings."
    is_approved = await context.approval(f"Write reports on {', '.join(topics)}?")
    return await context.map(report, topics) if is_approved else "The user has declined."


@app.task
async def chat(context: tessera.TaskContext, messages: list[Any]) -> None:
    """Answer the next message. Messages that arrive in the meantime wait in the task's mailbox."""
    text = await context.receive(str)
    await context.step("user", emit, text)  # so that the stream holds the whole conversation
    messages.append({"role": "user", "content": text})
    while messages[-1]["role"] != "assistant":
        messages.append(answer := await reply(context, "assistant", messages))
        for call in answer.get("tool_calls", []):
            result = await research(context, call["function"]["arguments"])
            messages.append({"role": "tool", "tool_call_id": call["id"], "content": json.dumps(result)})
    context.continue_as_new(messages)  # keeps replays short; the stream and the mailbox carry over
