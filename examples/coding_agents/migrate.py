"""Port every module from requests to httpx, with one agent for each.

In a repository with `swarm.toml`: tessera up --app PATH/migrate.py:migrate
"""

import asyncio

import tessera

app = tessera.App(queue="workflows")
coder = tessera.CodingAgent()


@app.task(budget_usd=40)
async def migrate(context: tessera.TaskContext) -> list[str | None]:
    """Return the commit that ported each module."""
    survey = await coder.run("List the modules that use requests", output=list[str], read_only=True)

    async def port(module: str) -> str | None:
        work = await coder.run(f"Port {module} to httpx")
        return await work.land()

    return await asyncio.gather(*map(port, survey.output))
