"""The workflow that is unfinished in the archive. Its calls must stay as they are."""

import tessera

app = tessera.App(queue="workflows")


@app.task
async def flow() -> list[str | None]:
    coder = tessera.CodingAgent("fixes")
    first = await (await coder.run("Write one\n$ echo 1 > one")).land()
    work = await coder.run("Write two\n$ echo 1 > two; echo Drafted.")
    work = await work.follow_up("Revise\n$ echo 2 > two; echo Revised.")
    work = await work.follow_up("Finish\n$ echo 3 > two; echo Finished.")
    return [first, await work.land()]
