"""Which rate limit errors pause a provider, and for how long one task can keep it paused."""

import pytest
from botocore.exceptions import ClientError

from tessera.durable import is_rate_limit
from tessera.durable.costs.rate_limits import BACKOFF_SECONDS_MAX, PAUSES_PER_TASK_MAX, retry_after

pytestmark = pytest.mark.external


class TooManyRequests(Exception):
    status_code = 429


def is_paused(pipeline):
    """Return True if a task of another queue cannot use the provider."""
    store = pipeline.store
    store.define_queue("other")
    store.enqueue(queue="other", kind="k", brief={}, uses=["provider"])
    return store.claim("other", "w") is None


@pytest.mark.parametrize("pause_on", [TooManyRequests, is_rate_limit])
@pytest.mark.parametrize(
    "text",
    [
        "Request too large for gpt-4o on tokens per min (TPM): Limit 30000, Requested 45000.",
        "{'type': 'rate_limit_error', 'details': {'error_code': 'enforced_spend_limit_reached'}}",
    ],
)
def test_an_error_that_waiting_cannot_cure_is_a_failure(pipeline, pause_on, text):
    def ask():
        raise TooManyRequests(text)

    task = pipeline.start(ask, retries=0, uses=pipeline.app.limit("provider", pause_on=pause_on))

    assert (task.state, is_paused(pipeline)) == ("dead", False)
    assert text in task.last_error


@pytest.mark.parametrize(
    ("code", "status", "expected"),
    [
        ("ModelNotReadyException", 429, True),
        ("throttlingException", 400, True),
        ("ValidationException", 400, False),
    ],
)
def test_botocore(pipeline, code, status, expected):
    def ask():
        metadata = {"HTTPStatusCode": status, "HTTPHeaders": {"retry-after": "7"}}
        raise ClientError({"Error": {"Code": code}, "ResponseMetadata": metadata}, "Converse")

    def flow(context):
        try:
            context.step("ask", ask)
        except ClientError as error:
            pipeline.effects.append((is_rate_limit(error), retry_after(error, 0)))
        context.sleep(1)

    pipeline.start(flow)
    pipeline.finish()

    assert pipeline.effects == [(expected, 7)] * 2


@pytest.mark.parametrize("shape", ["plain", "step", "async step"])
def test_a_task_stops_pausing_others_but_outlasts_a_long_limit(pipeline, shape):
    def flow(context):
        return pipeline.effect("ask") if shape == "plain" else context.step("ask", pipeline.effect, "ask")

    async def async_flow(context):
        return await flow(context)

    pipeline.failures["ask"], paused = 40, []
    provider = pipeline.app.limit("provider", pause_on=ConnectionError)
    pipeline.enqueue(async_flow if shape == "async step" else flow, retries=0, uses=provider)
    for _ in range(41):
        pipeline.run(BACKOFF_SECONDS_MAX + 1)
        paused.append(is_paused(pipeline))

    assert paused == [attempt < PAUSES_PER_TASK_MAX for attempt in range(41)]
    assert (pipeline.result, pipeline.task.failures) == ("ask41", 0)


def test_a_task_that_makes_progress_keeps_pausing_the_provider(pipeline):
    def flow(context):
        for name in "abcdef":
            context.step(name, pipeline.effect, name)

    pipeline.failures.update("abcdef" * 2)
    pipeline.enqueue(flow, uses=pipeline.app.limit("provider", pause_on=ConnectionError))
    for _ in range(12):
        pipeline.run(31)
        assert is_paused(pipeline)
