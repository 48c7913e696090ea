"""Every night, update the dependencies. The agent gets two more chances if the check fails.

In a repository with `swarm.toml`: tessera up --app PATH/nightly.py:app
"""

import tessera

app = tessera.App(queue="workflows")
coder = tessera.CodingAgent()


@app.task(cron="0 3 * * *", budget_usd=5)
async def update_dependencies(context: tessera.TaskContext) -> str | None:
    """Return the commit, or None if there was nothing to update or the update does not work."""
    work = await coder.run("Update the dependencies to their latest compatible versions")
    if work.commit is None:
        return None
    for _ in range(2):
        if check := await work.check():
            return await work.land()
        work = await work.follow_up(f"Fix this, or keep the old version of that package:\n{check.output}")
    return await work.land() if await work.check() else None
