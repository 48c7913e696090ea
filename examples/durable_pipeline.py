"""Summarise documents in parallel and ask before publishing. Kill it at any time, and run it again."""

from fake_model import RateLimited, model
from pydantic import BaseModel

import tessera


class Doc(BaseModel):
    id: int
    text: str


app = tessera.App(queue="docs")  # uses TESSERA_STORE, or ./tessera.db
provider = app.limit("provider:fake", at_once=4, per_minute=120, pause_on=RateLimited)


@app.task(uses=provider)
async def summarise(context: tessera.TaskContext, doc: Doc) -> Doc:
    facts = await context.step("extract", model, "extract", doc.text)  # recorded, with its cost
    return Doc(id=doc.id, text=await context.step("shorten", model, "shorten", facts))


@app.task
async def report(context: tessera.TaskContext, docs: list[Doc]) -> list[Doc]:
    summaries = await context.map(summarise, docs)  # one child task per document
    approved = await context.approval(f"Publish {len(summaries)} summaries?")  # holds no worker
    return summaries if approved else []


if __name__ == "__main__":
    docs = [Doc(id=number, text=f"document {number}") for number in range(10)]
    print("Approve with: tessera answer report-1 true")
    with app.background():  # or run workers elsewhere: tessera work durable_pipeline:app
        print(report.options(task_id="report-1").enqueue(docs).result())
