"""A workflow that `test_workflows.py` runs with `tessera up --app`."""

import tessera

app = tessera.App(queue="workflows")
coder = tessera.CodingAgent()


@app.task(budget_usd=1)
async def converse(context) -> dict:
    draft = await coder.run("Do: echo 1 > draft")
    look = await coder.run("Do: cat draft; touch scratch", after=draft, read_only=True)
    final = await draft.follow_up("Do: echo 2 >> draft", output=list[int])
    return {
        "seen": look.output,
        "discarded": look.commit is None,
        "output": final.output,
        "costs": [draft.cost_usd, look.cost_usd, final.cost_usd],
        "landed": await final.land(),
    }
