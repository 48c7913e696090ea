"""The worker's side of the chat: each conversation is one durable task."""

from typing import Any

from openai import AsyncOpenAI, pydantic_function_tool
from openai.types.chat import ChatCompletion
from pydantic import BaseModel

import tessera
from tessera.durable import emit

# With these short leases, a killed worker's conversations continue after 5 seconds instead of 30.
app = tessera.App(queue="chat", heartbeat_seconds=1, miss_limit=3, backoff_base_seconds=1)
provider = app.limit("provider:openai", at_once=8, per_minute=500)
client = AsyncOpenAI()


class Refund(BaseModel):
    """Refund an order."""

    order: int


def refund(order: int) -> str:
    return f"Order {order} is refunded."  # a real payment would pass `tessera.durable.idempotency_key()`


async def ask_model(messages: list[Any]) -> ChatCompletion:
    """Emit the reply as it arrives, and return the whole response, whose usage counts against the budget."""
    async with client.chat.completions.stream(
        model="gpt-4o",
        messages=messages,
        tools=[pydantic_function_tool(Refund)],
        stream_options={"include_usage": True},  # without this, a streamed call reports no tokens
    ) as stream:
        async for event in stream:
            if event.type == "content.delta":
                emit(event.delta)
        return await stream.get_final_completion()


@app.task(budget_usd=0.01)
async def chat(context: tessera.TaskContext, messages: list[Any]) -> None:
    """Answer the next message. Messages that arrive in the meantime wait in the task's mailbox."""
    text = await context.receive(str)
    await context.step("user", emit, text)  # so that the stream holds the whole conversation
    messages.append({"role": "user", "content": text})
    while messages[-1]["role"] != "assistant":
        completion = await context.options(uses=provider).step("assistant", ask_model, messages)
        reply = completion.choices[0].message
        messages.append(reply.to_dict(exclude_none=True))
        for call in reply.tool_calls or []:
            order = Refund.model_validate_json(call.function.arguments).order
            if await context.approval(f"Refund order {order}?"):
                result = await context.step("refund", refund, order)
            else:
                result = "The refund was declined."
            messages.append({"role": "tool", "tool_call_id": call.id, "content": result})
    context.continue_as_new(messages)  # keeps replays short; the stream, mailbox and budget carry over
