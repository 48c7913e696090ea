"""Start the chat's web server and its worker. Without OPENAI_API_KEY, a scripted local model replies.

In production, run the two separately:

    tessera work examples.chat.conversation:app --poll 0.1
    uvicorn examples.chat.web:api
"""

import argparse
import asyncio
import os
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import uvicorn
from fastapi import FastAPI

from examples.chat import scripted_model

WORKER = ("-m", "tessera", "work", "examples.chat.conversation:app", "--poll=0.1", "--grace=0")


async def keep_worker_running() -> None:
    """Run a worker process, and replace it whenever it exits."""
    while True:
        worker = await asyncio.create_subprocess_exec(sys.executable, *WORKER)
        print(f"Started a worker. To crash it, run: kill -9 {worker.pid}", flush=True)
        try:
            await worker.wait()
        except asyncio.CancelledError:
            worker.terminate()
            await worker.wait()
            raise
        await asyncio.sleep(1)


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    supervisor = asyncio.create_task(keep_worker_running())
    yield
    supervisor.cancel()
    with suppress(asyncio.CancelledError):
        await supervisor


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m examples.chat", description=__doc__.partition("\n")[0])
    parser.add_argument("--port", type=int, default=8000, help="0 picks a free port (default: %(default)s)")
    listener = socket.create_server(("127.0.0.1", parser.parse_args().port))
    url = f"http://127.0.0.1:{listener.getsockname()[1]}"
    site = FastAPI(lifespan=lifespan)
    if not os.environ.get("OPENAI_API_KEY"):
        os.environ.update(OPENAI_API_KEY="unused", OPENAI_BASE_URL=f"{url}/v1")
        site.mount("/v1", scripted_model.api)
        print("OPENAI_API_KEY is not set, so a scripted model replies.")

    from examples.chat import web  # creates the OpenAI client, which reads those variables

    web.app.setup()
    site.mount("/", web.api)
    print(f"Open {url}", flush=True)
    with suppress(KeyboardInterrupt):
        uvicorn.Server(uvicorn.Config(site, log_level="warning")).run([listener])


if __name__ == "__main__":
    main()
