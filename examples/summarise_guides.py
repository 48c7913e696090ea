"""Summarise Tessera's guides with the `openai` SDK. Kill it at any time, and run it again to resume.

    OPENAI_API_KEY=... python examples/summarise_guides.py MODEL

Set OPENAI_BASE_URL to use another OpenAI-compatible server. After a kill, the task resumes when its lease has
expired, within 25 seconds. Only the request that was in flight is sent again.
"""

import argparse
from pathlib import Path

from openai import OpenAI

import tessera

GUIDES = Path(__file__).parent.parent / "docs" / "guides"
INTRODUCTION_CHARACTERS = 600  # short enough for a small local model

app = tessera.App(queue="guides")  # uses TESSERA_STORE, or ./tessera.db


def read_guides() -> dict[str, str]:
    paths = sorted(GUIDES.glob("*.md"))
    return {path.name: path.read_text(encoding="utf-8")[:INTRODUCTION_CHARACTERS] for path in paths}


@app.task
def summarise_guides(context: tessera.SyncTaskContext, model: str) -> dict[str, str | None]:
    summaries = {}
    with OpenAI() as client:
        for name, text in context.step("read", read_guides).items():  # a step, because files can change
            completion = context.step(
                f"summarise {name}",
                client.chat.completions.create,
                model=model,
                messages=[{"role": "user", "content": f"{text}\n\nSummarise this guide in one sentence."}],
                max_completion_tokens=40,
            )
            summaries[name] = completion.choices[0].message.content
    return summaries


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Summarise Tessera's guides.")
    parser.add_argument("model")
    handle = summarise_guides.options(task_id="guides-1").enqueue(parser.parse_args().model)
    with app.background():
        for name, summary in handle.result().items():
            print(f"{name}: {summary}")
    print("See each call's tokens with: tessera steps guides-1")
