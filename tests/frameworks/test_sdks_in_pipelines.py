"""SDK responses, arrays and HTTP errors pass through steps, child tasks and handles."""

import threading

import aiohttp
import httpx
import numpy as np
import openai
import pandas as pd
import pytest
import requests
from google import genai
from openai.types.chat import ParsedChatCompletion

import tessera
from tessera.testing import run_task
from tests.frameworks.sdk_server import Server
from tests.frameworks.sdk_worker import KEY, QUESTION, Person


@pytest.fixture
def server():
    with Server() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def app(tmp_path):
    app = tessera.App(tmp_path / "store.db")
    yield app
    app.close()


def test_an_sdk_method_as_a_step_and_its_response_as_a_childs_result(app, server):
    options = dict(model="m", messages=[QUESTION], response_format=Person)

    @app.task
    def child(context) -> ParsedChatCompletion[Person]:
        return context.step("ask", client.chat.completions.parse, **options)

    @app.task
    async def parent(context):
        return await context.call(child)

    with openai.OpenAI(api_key=KEY, base_url=f"{server.url}/chat/unknown") as client:
        result, direct = run_task(parent).result, client.chat.completions.parse(**options)

    assert (result, type(result), result.model_fields_set) == (direct, type(direct), direct.model_fields_set)


def test_a_chat_session_stops_a_replay_but_its_client_does_not(app, server):
    url = f"{server.url}/any/text"

    @app.task
    def talk(context, has_session: bool) -> None:
        with openai.OpenAI(api_key=KEY, base_url=url) as client:
            context.step("lambda", lambda: client.chat.completions.create(model="m", messages=[QUESTION]))
            context.step("method", client.responses.create, model="m", input="Who?")
        with genai.Client(api_key=KEY, http_options={"base_url": url}) as gemini:
            context.step("generate", gemini.models.generate_content, model="gemini", contents="Who?")
            if has_session:
                context.step("chat", gemini.chats.create(model="gemini").send_message, "Who?")

    assert run_task(talk, False, check_replay="every_step").step_names == ["lambda", "method", "generate"]
    with pytest.raises(AssertionError, match="not deterministic") as raised:
        run_task(talk, True)
    assert "step 'chat' changed `self` (Chat)" in str(raised.value.__cause__)


def test_results_that_canonical_json_cannot_hold(app):
    @app.task
    def rank() -> dict[str, float]:
        return {"zebra": 0.9, "apple": 0.1}

    @app.task
    def embed(context, rows: int) -> np.ndarray:
        return context.step("embed", np.full, (rows, 1536), 1 / 3)

    @app.task
    async def report(context) -> pd.DataFrame:
        ranking, vectors = await context.call(rank), await context.map(embed, [1, 40])
        await context.sleep(0.01)
        return pd.DataFrame({"name": list(ranking), "size": [each.size for each in vectors]})

    with app.background():
        assert report.enqueue().result(60).to_dict("list") == {
            "name": ["zebra", "apple"],
            "size": [1536, 61440],
        }
        assert list(rank.enqueue().result(60)) == ["zebra", "apple"]
    assert list(run_task(report, fake_tasks={embed: lambda rows: np.ones(rows)}).result["size"]) == [1, 40]


async def post(library, url):
    if library == "aiohttp":
        async with aiohttp.request("POST", url, json={}) as response:
            response.raise_for_status()
    (httpx if library == "httpx" else requests).post(url, json={}).raise_for_status()


@pytest.mark.parametrize("library", ["httpx", "requests", "aiohttp"])
def test_a_replay_takes_the_same_fallback(app, server, library):
    sent = []

    @app.task
    async def notify(context):
        try:
            await context.step("primary", post, library, f"{server.url}/http/limited/completions?key={KEY}")
        except aiohttp.ClientResponseError as error:
            seen = [error.status, error.headers["retry-after"], error.request_info.method, error.message]
        except (httpx.HTTPStatusError, requests.HTTPError) as error:
            response = error.response
            seen = [response.status_code, response.headers["retry-after"], error.request.method]
            seen += [response.json(), str(error)]
        await context.step("mail", sent.append, seen)
        await context.sleep(3600)
        return seen

    run = run_task(notify)

    assert (sent, run.result[:3], run.errors) == ([run.result], [429, "17", "POST"], [])
    assert len(server.requests["http", "limited"]) == 1
    assert KEY not in repr(run.steps)
