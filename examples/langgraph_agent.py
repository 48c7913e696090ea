"""A LangGraph agent that survives crashes and asks before it refunds. Needs `langgraph`.

tessera work examples.langgraph_agent:app    # the worker: kill it at any time and start it again
python -m examples.langgraph_agent           # enqueue a task and wait for its result
tessera status                               # shows how to approve the refund
"""

from langchain_core.language_models.fake_chat_models import GenericFakeChatModel
from langchain_core.messages import AIMessage, HumanMessage, ToolMessage
from langgraph.graph import END, START, MessagesState, StateGraph

import tessera
from tessera.durable import current_context

app = tessera.App(queue="support")


def fetch_order(order: int) -> str:
    return f"Order {order} was lost.\n" + "Scanned at the depot.\n" * 5000  # steps can be large


def pay_back(order: int) -> str:
    return f"Order {order} is refunded."  # a real payment would pass `idempotency_key()`


def reply(messages: list) -> AIMessage:
    """Stand in for a model: look up the order, refund it, and report the outcome."""
    results = [message.content for message in messages if isinstance(message, ToolMessage)]
    if len(results) == 2:
        return AIMessage(results[-1])
    call = {"name": "refund" if results else "look_up", "args": {"order": 7}, "id": f"call-{len(results)}"}
    return AIMessage("", tool_calls=[call])


async def ask_model(messages: list) -> AIMessage:
    model = GenericFakeChatModel(messages=iter([reply(messages)]))  # or any chat model, with `bind_tools`
    return await model.ainvoke(messages)


async def model_node(state: MessagesState) -> dict:
    return {"messages": [await current_context().step("model", ask_model, state["messages"])]}


async def tools_node(state: MessagesState) -> dict:
    context, tools, results = current_context(), {"look_up": fetch_order, "refund": pay_back}, []
    for call in state["messages"][-1].tool_calls:
        if call["name"] == "refund" and not await context.approval(f"Allow refund with {call['args']}?"):
            text = "The refund was denied."
        else:
            text = await context.step(call["name"], tools[call["name"]], **call["args"])
        results.append(ToolMessage(text, tool_call_id=call["id"]))
    return {"messages": results}


builder = StateGraph(MessagesState).add_node("model", model_node).add_node("tools", tools_node)
builder.add_edge(START, "model").add_edge("tools", "model")
builder.add_conditional_edges("model", lambda state: "tools" if state["messages"][-1].tool_calls else END)
graph = builder.compile()  # no checkpointer, because a replay rebuilds the state from the steps


@app.task
async def support(question: str) -> str:
    state = await graph.ainvoke({"messages": [HumanMessage(question)]})
    return state["messages"][-1].content


if __name__ == "__main__":
    print(support.enqueue("Where is order 7?").result())
