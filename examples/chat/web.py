"""The web server's side of the chat. It keeps no state, and anyone who knows a chat's id can use it."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Annotated, Any

from fastapi import Body, Depends, FastAPI, Header, Request
from fastapi.responses import FileResponse, JSONResponse, StreamingResponse

from examples.chat.conversation import app, chat
from tessera.durable import Handle
from tessera.errors import NotFound, TesseraError

api = FastAPI()


def find_chat(chat_id: str) -> Handle[None]:
    handle = chat.handle(chat_id)
    handle.state()  # raises an error unless this is the id of a chat
    return handle


Chat = Annotated[Handle[None], Depends(find_chat)]


@api.exception_handler(TesseraError)
def report_error(request: Request, error: TesseraError) -> JSONResponse:
    return JSONResponse(error.problem(), error.status)


@api.get("/")
def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("page.html"))


@api.post("/chats")
def start() -> str:
    return chat.enqueue([]).task_id


@api.post("/chats/{chat_id}/messages")
def send(handle: Chat, text: Annotated[str, Body()], key: Annotated[str, Body()]) -> None:
    handle.send(text, key=key)  # a repeated request adds nothing


@api.get("/chats/{chat_id}/events")
def events(handle: Chat, last_event_id: Annotated[str | None, Header()] = None) -> StreamingResponse:
    async def encoded() -> AsyncIterator[bytes]:
        async for event in handle.stream(after=last_event_id):
            yield event.server_sent()

    return StreamingResponse(encoded(), media_type="text/event-stream")


@api.get("/chats/{chat_id}")
def status(handle: Chat) -> dict[str, Any]:
    cost = handle.cost()
    budget_question = cost.budget and cost.budget.question_id
    questions = [
        {"id": each.question_id, "text": each.question, "is_budget": each.question_id == budget_question}
        for each in app.store.questions(handle.task_id, open=True).questions
    ]
    return {"state": handle.state(), "usd": cost.usd, "questions": questions}


@api.post("/chats/{chat_id}/questions/{question_id}")
def answer(handle: Chat, question_id: str, value: Annotated[bool | str, Body(embed=True)]) -> None:
    if app.store.question(question_id).task_id != handle.task_id:
        raise NotFound("the question does not belong to this chat")
    app.store.answer(question_id, value)
