"""Serve streams with the framework in the first argument, on the listening socket in the second."""

import socket
import sys
from contextlib import suppress

import uvicorn

import tessera
from tessera.core import limits

app = tessera.App()
urlpatterns = []


@app.task(name="chat")
def chat(context: tessera.SyncTaskContext) -> None:
    while text := context.receive(str):
        context.step("say", context.emit, text)


def blocking(request, task_id):
    return chat.handle(task_id).stream_response(request, children=True)


async def asynchronous(request, task_id):
    return blocking(request, task_id)


def status():
    return {"readers": len(app._streams._wanted), "frameworks": len({"django", "starlette"} & {*sys.modules})}


def with_fastapi():
    from fastapi import FastAPI, Request

    api = FastAPI()
    api.get("/")(status)
    for view in (blocking, asynchronous):
        view.__annotations__ = {"request": Request, "task_id": str}
        api.get(f"/{view.__name__}/{{task_id}}")(view)
    return api


def with_django():
    from django.conf import settings
    from django.core.asgi import get_asgi_application
    from django.http import JsonResponse
    from django.urls import path

    middleware = ["django.middleware.gzip.GZipMiddleware"]
    settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["127.0.0.1"], MIDDLEWARE=middleware)
    urlpatterns.append(path("", lambda request: JsonResponse(status())))
    urlpatterns.extend(path(f"{view.__name__}/<task_id>", view) for view in (blocking, asynchronous))
    return get_asgi_application()


def serve_wsgi(listener):
    from django.core.servers.basehttp import ThreadedWSGIServer, WSGIRequestHandler
    from django.core.wsgi import get_wsgi_application

    server = ThreadedWSGIServer(("127.0.0.1", 0), WSGIRequestHandler)
    server.socket.close()
    server.socket = listener
    server.set_app(get_wsgi_application())
    server.serve_forever()


if __name__ == "__main__":
    limits.STREAM_KEEPALIVE_SECONDS = 0.1
    application = with_fastapi() if sys.argv[1] == "fastapi" else with_django()
    with suppress(KeyboardInterrupt), socket.socket(fileno=int(sys.argv[2])) as listener:
        if sys.argv[1] == "django-wsgi":
            serve_wsgi(listener)
        else:
            uvicorn.Server(uvicorn.Config(application)).run([listener])
