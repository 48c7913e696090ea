"""One tenant's 200 children do not delay another tenant's single one."""

import asyncio

import pytest

import tessera


@pytest.mark.costly
@pytest.mark.parametrize(("limited", "seconds"), [("step", 0.3), ("step", 2), ("task", 0.3), (None, 0.3)])
def test_a_small_tenant_passes_a_large_one(cluster, limited, seconds):
    app = tessera.App(cluster.store, turns_by="tenant")
    provider = app.limit("provider", at_once=8)
    calls = []

    async def ask(tenant):
        calls.append(tenant)
        await asyncio.sleep(seconds)

    @app.task(uses=provider if limited == "task" else [])
    async def page(context, number: int) -> None:
        steps = context.options(uses=provider) if limited == "step" else context
        await steps.step("ask", ask, context.labels["tenant"])

    @app.task
    async def document(context, pages: int) -> None:
        await context.map(page, range(pages))

    with app.background():
        document.options(labels={"tenant": "large"}).enqueue(200)
        cluster.until(lambda: len(calls) >= 16)
        before = len(calls)
        document.options(labels={"tenant": "small"}).enqueue(1).result()
        # Its parent, its child and the child's step each wait for at most one round of running calls.
        assert calls.index("small") - before <= 3 * (8 if limited else 16)
        assert len(calls) < 120
    cluster.verify()
