"""Workflows for the scripted agent, which `test_calls.py` runs with `tessera up --app`."""

import asyncio

import tessera

app = tessera.App(queue="workflows")
coder = tessera.CodingAgent("fixes")


def script(title, *steps):
    return "\n".join([title, *(f"> {step}" for step in steps)])


@app.task
async def everything(context, log: str) -> dict:
    async def revised():
        draft = await coder.run(
            script("Draft", f"log {log}", "write draft.txt 1", "write bad 1", "say Drafted.")
        )
        failed = await draft.check()
        look = script("Look", "sh cat draft.txt && touch scratch", "report done ```json [1, 2] ```")
        review = await coder.run(look, after=draft, read_only=True, output=list[int])
        final = await draft.follow_up(script("Revise", f"log {log}", "sh rm bad", "write draft.txt 2"))
        await draft.follow_up(script("Reconsider", f"log {log}"))
        checks = [failed.passed, failed.output, bool(await final.check())]
        return [checks, review.output, review.commit, final.files, final.cost_usd, await final.land()]

    async def repaired():
        return await (await coder.run(script("Break", "write fixed.txt 1", "break bad"))).land()

    async def given_up():
        try:
            await coder.run(script("Try", "write half.txt 1", "report gave_up Too hard."))
        except tessera.TaskFailed as error:
            return error.error

    async def unlanded():
        return (await coder.run(script("Keep", "write unlanded.txt 1"))).task_id

    parts = (revised, repaired, given_up, unlanded)
    return dict(
        zip([part.__name__ for part in parts], await asyncio.gather(*(part() for part in parts)), strict=True)
    )


@app.task(budget_usd=0.2)
async def costly(context, started: str) -> None:
    work = await coder.run(script("First", "write first.txt 1"))
    await asyncio.gather(work.land(), coder.run(script("Second", f"hang {started}")))


@app.task
async def reviewed(context, split: str) -> list:
    draft = await coder.run(script("Add a", f"sh test -e part || {split}", "report done Drafted."))
    final = await draft.follow_up(script("Revise", "sh echo more >> a", "report done Revised."))
    landed = await final.land()
    try:
        await (await coder.run(script("Add b", "write b 1"))).land()
    except tessera.TaskFailed as error:
        return [landed, f"{error.state}: {error.error}"]


@app.task
async def proved(context) -> str | None:
    return await (await coder.run("Add a file", proof="true")).land()
