"""A FastAPI application on uvicorn, with middleware, a worker, and the service at two paths."""

import argparse
import asyncio
import socket
import sys
from contextlib import asynccontextmanager, suppress

import tessera

MOUNTED = [sys.executable, "-P", __file__]  # a `program` for `running.serving`


def create_api(store):
    from fastapi import FastAPI
    from fastapi.middleware.gzip import GZipMiddleware

    service = tessera.asgi_app(store)
    app = tessera.App(store, queue="doubling")

    @app.task
    async def double(context: tessera.TaskContext, number: int) -> int:
        return 2 * number

    @asynccontextmanager
    async def lifespan(_):
        async with service.lifespan():
            worker = asyncio.create_task(app.serve())
            yield
            worker.cancel()
            with suppress(asyncio.CancelledError):
                await worker

    api = FastAPI(lifespan=lifespan, openapi_url=None)
    api.add_middleware(GZipMiddleware)

    @api.middleware("http")
    async def stamp(request, call_next):
        response = await call_next(request)
        response.headers["x-host"] = "seen"
        return response

    @api.post("/double")
    async def run_double(number: int):
        return await double.enqueue(number)

    api.mount("/tools/tessera", service)
    api.mount("", service)
    return api


def main():
    import uvicorn

    parser = argparse.ArgumentParser()
    parser.add_argument("--store")
    parser.add_argument("--port", type=int)
    options = parser.parse_args()
    with socket.create_server(("127.0.0.1", options.port)) as listener:
        sys.stdout.write(f"http://127.0.0.1:{listener.getsockname()[1]}\n")
        sys.stdout.flush()
        sys.stdout = sys.stderr  # for uvicorn's access log
        uvicorn.Server(uvicorn.Config(create_api(options.store))).run([listener])


if __name__ == "__main__":
    main()
