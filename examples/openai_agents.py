"""An OpenAI Agents SDK agent that survives crashes and asks before it refunds. Needs `openai-agents`.

tessera work examples.openai_agents:app      # the worker: kill it at any time and start it again
python -m examples.openai_agents             # enqueue a task and wait for its result
tessera status                               # shows how to approve the refund
"""

from agents import Agent, Model, ModelResponse, Runner, Usage, function_tool, set_tracing_disabled
from agents.testing import ModelStep, ScriptedModel, assistant_message, function_call
from pydantic import TypeAdapter

import tessera
from tessera.durable import current_context, record_cost

set_tracing_disabled(True)
app = tessera.App(queue="support")
RESPONSE = TypeAdapter(ModelResponse)


class RecordedModel(Model):
    """Runs each request to another model as a step."""

    def __init__(self, model: Model) -> None:
        self.model = model

    async def get_response(self, system_instructions, input, *args, **kwargs):
        async def request(instructions, items):
            response = await self.model.get_response(instructions, items, *args, **kwargs)
            record_cost(response, model=getattr(self.model, "model", None))  # the response names no model
            return RESPONSE.dump_json(response, exclude_unset=True, by_alias=True).decode()

        recorded = await current_context().step("model", request, system_instructions, input)
        return RESPONSE.validate_json(recorded)

    def stream_response(self, *args, **kwargs):
        raise NotImplementedError("a stream cannot be recorded; use Runner.run")


def fetch_order(order: int) -> str:
    return f"Order {order} was lost.\n" + "Scanned at the depot.\n" * 5000  # steps can be large


def pay_back(order: int) -> str:
    return f"Order {order} is refunded."  # a real payment would pass `idempotency_key()`


# By default the SDK shows a tool's exception to the model. `None` fails the attempt, which is then retried.
@function_tool(failure_error_function=None)
async def look_up(order: int) -> str:
    """Return an order's history."""
    return await current_context().step("look up", fetch_order, order)


@function_tool(failure_error_function=None, needs_approval=True)
async def refund(order: int) -> str:
    """Refund an order."""
    return await current_context().step("refund", pay_back, order)


def reply(items: list) -> ModelStep:
    """Stand in for a model: look up the order, refund it, and report the outcome."""
    results = [item["output"] for item in items if item.get("type") == "function_call_output"]
    if len(results) < 2:
        output = function_call(
            "refund" if results else "look_up", {"order": 7}, call_id=f"call-{len(results)}"
        )
    else:
        output = assistant_message(results[-1])
    return ModelStep([output], Usage(input_tokens=len(str(items)) // 4, output_tokens=10))


@app.task
async def support(context: tessera.TaskContext, question: str) -> str:
    model = ScriptedModel([ModelStep.respond(lambda call: reply(call.input))] * 3)  # or OpenAIResponsesModel
    agent = Agent(name="support", model=RecordedModel(model), tools=[look_up, refund])
    result = await Runner.run(agent, question)
    while result.interruptions:
        state = result.to_state()  # not stored, because a replay rebuilds it from the steps
        for call in result.interruptions:
            approved = await context.approval(f"Allow {call.name} with {call.arguments}?")
            (state.approve if approved else state.reject)(call)
        result = await Runner.run(agent, state)
    return result.final_output


if __name__ == "__main__":
    print(support.enqueue("Where is order 7?").result())
