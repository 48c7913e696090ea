"""The web server's side of the chat. It keeps no state."""

from pathlib import Path
from typing import Annotated, Any, Literal

from fastapi import Body, Depends, FastAPI, Request
from fastapi.responses import FileResponse, JSONResponse, Response

from examples.chat.conversation import app, chat
from tessera.durable import Handle
from tessera.errors import NotFound, TesseraError

api = FastAPI()
api.add_exception_handler(TesseraError, lambda _, error: JSONResponse(error.problem(), error.status))
Tenant = Literal["north", "south"]  # a real application takes the tenant from the session, not from the URL
Text = Annotated[str, Body(embed=True)]


def find_chat(tenant: Tenant, chat_id: str) -> Handle[None]:
    handle = chat.handle(chat_id)
    if handle.labels().get("tenant") != tenant:
        raise NotFound("the chat does not exist")
    return handle


Chat = Annotated[Handle[None], Depends(find_chat)]


@api.get("/")
def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("page.html"))


@api.get("/{tenant}/chats")
def overview(tenant: Tenant) -> dict[str, Any]:
    chats = [{"id": run.task_id, "title": run.title} for run in chat.runs({"tenant": tenant}).tasks]
    budget = app.store.budget("tenant", tenant)
    return {"chats": chats, "spent": budget.spent_usd, "allowed": budget.usd}


@api.post("/{tenant}/chats")
def start(tenant: Tenant, title: Text) -> str:
    return chat.options(labels={"tenant": tenant}, title=title[:60]).enqueue([]).task_id


@api.get("/{tenant}/chats/{chat_id}")
def status(handle: Chat) -> dict[str, Any]:
    return {
        "state": handle.state(),
        "questions": {each.question_id: each.question for each in handle.questions()},
    }


@api.get("/{tenant}/chats/{chat_id}/events")
def events(handle: Chat, request: Request) -> Response:
    return handle.stream_response(request, children=True)


@api.post("/{tenant}/chats/{chat_id}/messages")
def send(handle: Chat, text: Text, key: Text) -> None:
    handle.send(text, key=key)  # a repeated request adds nothing


@api.post("/{tenant}/chats/{chat_id}/stop")
def stop(handle: Chat) -> None:
    handle.stop()


@api.post("/{tenant}/chats/{chat_id}/questions/{question_id}")
def answer(handle: Chat, question_id: str, value: Annotated[bool, Body(embed=True)]) -> None:
    handle.answer(question_id, value)
