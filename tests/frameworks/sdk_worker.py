"""A worker whose task talks to each SDK before and after an approval. Arguments: a store, and task ids.

The SDKs are imported inside steps, so a new worker replays their responses before it has imported them.
"""

import asyncio
import gc
import inspect
import sys
from datetime import date
from functools import cache

from pydantic import BaseModel

import tessera
from tessera.durable.costs.rate_limits import release_for, retry_after

KEY = "sk-not-to-be-stored"
QUESTION = {"role": "user", "content": "Who?"}
LITELLM_MODELS = {
    "litellm": "openai/gpt-4o",
    "litellm_anthropic": "anthropic/claude-sonnet-4-5",
    "litellm_gemini": "gemini/gemini-2.5-flash",
}
app = tessera.App("unused.db", queue="sdks")
originals = {}  # what each URL first returned or raised in this process


class Person(BaseModel):
    name: str
    born: date


@cache
def connect(kind, url):
    options = {"http_options": {"base_url": url}} if "genai" in kind.__module__ else {"base_url": url}
    return kind(api_key=KEY, **options)


def request(sdk, url, is_async, history):
    """Call an SDK. An async client returns an awaitable."""
    structured, messages = url.endswith("structured"), [QUESTION, *history]
    if sdk in LITELLM_MODELS:
        import litellm

        method = litellm.acompletion if is_async else litellm.completion
        tools = [{"type": "function", "function": {"name": "weather", "parameters": {"type": "object"}}}]
        options = {"response_format": Person} if structured else {"tools": tools}
        return method(LITELLM_MODELS[sdk], messages, api_base=url, api_key=KEY, **options)
    if sdk == "gemini":
        from google import genai

        client = connect(genai.Client, url)
        config = {"response_mime_type": "application/json", "response_schema": Person} if structured else None
        models = client.aio.models if is_async else client.models
        return models.generate_content(model="gemini", contents=["Who?", *history], config=config)
    if sdk == "anthropic":
        import anthropic

        api = connect(anthropic.AsyncAnthropic if is_async else anthropic.Anthropic, url).messages
        options, schema = {"messages": messages, "max_tokens": 99}, "output_format"
    else:
        import openai

        client = connect(openai.AsyncOpenAI if is_async else openai.OpenAI, url)
        api, options, schema = client.chat.completions, {"messages": messages}, "response_format"
        if sdk == "responses":
            api, options, schema = client.responses, {"input": messages}, "text_format"
    return (
        api.parse(model="m", **options, **{schema: Person})
        if structured
        else api.create(model="m", **options)
    )


async def ask(sdk, url, is_async, history):
    try:
        response = request(sdk, url, is_async, history)
        response = await response if inspect.isawaitable(response) else response
    except Exception as error:
        originals.setdefault(url, error)
        raise
    originals.setdefault(url, response)
    return response


def history_after(sdk, response):
    """Send a response's own objects back with the results of its tool calls, as a tool loop does."""
    if sdk == "responses":
        calls = [item for item in response.output if item.type == "function_call"]
        return response.output + [
            dict(type="function_call_output", call_id=each.call_id, output="rain") for each in calls
        ]
    if sdk == "anthropic":
        results = [
            dict(type="tool_result", tool_use_id=each.id, content="rain") for each in response.content[1:]
        ]
        return [
            dict(role="assistant", content=response.content),
            dict(role="user", content=results or "More"),
        ]
    if sdk == "gemini":
        results = [
            {"function_response": dict(name=each.name, response={})} for each in response.function_calls or ()
        ]
        return [response.candidates[0].content, dict(role="user", parts=results or [{"text": "More"}])]
    message = response.choices[0].message
    return [
        message,
        *(dict(role="tool", tool_call_id=each.id, content="rain") for each in message.tool_calls or ()),
    ]


def observe(value):
    """Return what a program can see of a response or an exception."""
    if not isinstance(value, Exception):
        cost = getattr(value, "_hidden_params", {}).get("response_cost")
        explicit = value.model_dump_json(exclude_unset=True, warnings=False)
        return dict(text=repr(value), explicit=explicit, cost=cost, id=getattr(value, "_request_id", None))
    response, limit = value.response, tessera.durable.Limit("provider", None, None, (type(value),), 1)
    return {
        **{
            name: repr(getattr(value, name, None))
            for name in ("body", "code", "details", "status_code", "message")
        },
        "text": f"{type(value).__module__}.{type(value).__name__}: {value}",
        "cause": type(value.__cause__).__name__,
        "response": [response.status_code, response.text]
        if hasattr(response, "status_code")
        else response.status,
        "header": response.headers.get("x-request-id"),
        "url": str(value.request.url) if hasattr(value, "request") else None,
        "retry_after": retry_after(value, 0),
        "is_rate_limit": tessera.durable.is_rate_limit(value),
        "class_pauses": release_for(value, [limit], (), 0) is not None,
    }


async def without_steps(sdk, url, is_async, copy):
    """Continue from the SDK's own object, and report what it looked like."""
    original = originals[url]
    if not isinstance(original, Exception):
        assert (copy(), type(copy())) == (original, type(original))
        seen = observe(original)
        await ask(sdk, url, is_async, history_after(sdk, original))
        return seen
    return observe(original)


@app.task(retries=0)
async def converse(context, sdk: str, url: str, is_async: bool) -> list[dict]:
    try:
        outcome = await context.step("ask", ask, sdk, url, is_async, [])
    except Exception as error:
        outcome = error
    seen = [
        observe(outcome),
        await context.step("compare", without_steps, sdk, url, is_async, lambda: outcome),
    ]
    if not isinstance(outcome, Exception):
        history = history_after(sdk, outcome)
        await context.step("continue", ask, sdk, url, is_async, history)
    await context.approval("Continue in a new process?")
    if not isinstance(outcome, Exception):
        await context.step("continue later", ask, sdk, url, is_async, history)
    return seen


def stay_on_loopback(event, arguments):
    if event == "socket.getaddrinfo" and arguments[0] not in ("127.0.0.1", b"127.0.0.1"):
        sys.stderr.write(f"outside request: {arguments[0]}\n")
        raise OSError("the tests must not leave this machine")


async def work_until_idle():
    serving = asyncio.create_task(app.serve(parallel=1))
    while not serving.done() and any(
        app.store.task(each).state in ("ready", "leased") for each in sys.argv[2:]
    ):
        await asyncio.wait([serving], timeout=0.1)
    serving.cancel()


if __name__ == "__main__":
    sys.addaudithook(stay_on_loopback)
    gc.disable()  # the SDKs create millions of lasting objects, which each collection would scan
    with app.using(sys.argv[1]):
        asyncio.run(work_until_idle())
    gc.freeze()  # so would the one at exit
