"""Let three agents solve one problem. The check and a judge choose the solution that lands.

tessera up --app PATH/best_of_three.py:solve --input '{"problem": "Make parse() twice as fast"}'
"""

import asyncio
from typing import Literal

import tessera
from tessera.durable import Work

app = tessera.App(queue="workflows")
coder = tessera.CodingAgent()


@app.task(budget_usd=15)
async def solve(context: tessera.TaskContext, problem: str) -> str | None:
    """Return the commit of the best solution, or None if none passes the check."""

    async def attempt() -> Work[str] | None:
        try:
            work = await coder.run(problem)
        except tessera.TaskFailed:  # the agent gave up
            return None
        return work if work.commit and await work.check() else None

    passing = [work for work in await asyncio.gather(attempt(), attempt(), attempt()) if work]
    if len(passing) < 2:
        return await passing[0].land() if passing else None
    diffs = "\n".join(f"# Solution {number}\n{work.diff}" for number, work in enumerate(passing))
    numbers = Literal[0, 1, 2] if len(passing) == 3 else Literal[0, 1]
    verdict = await coder.run(f"Choose the best solution\n{problem}\n{diffs}", output=numbers, read_only=True)
    return await passing[verdict.output].land()
