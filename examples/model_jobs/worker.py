"""A worker that runs each task of the queue `research` as a background response.

python -m examples.model_jobs.worker
"""

from __future__ import annotations

from contextlib import suppress

from openai import NotFoundError, OpenAI

from examples.model_jobs.jobs import RUNNING, cancel, open_jobs, record
from tessera.errors import Unavailable
from tessera.models import Lease
from tessera.worker import Context, Failed, Worker

MODEL = "gpt-6.1-terra"
POLL_SECONDS = 2


def research(lease: Lease, context: Context) -> str:
    """Answer the brief's `question`."""
    store = context.store
    with OpenAI() as openai:
        if lease.fencing_token > 1:
            for job in open_jobs(store, lease.task_id):
                if job.fencing_token < lease.fencing_token:  # that attempt can never continue
                    with suppress(NotFoundError):
                        cancel(openai, job.job_id)

        once = openai.with_options(max_retries=0)  # a retry could start a second response
        response = once.responses.create(model=MODEL, input=lease.brief["question"], background=True)
        try:
            store.register_job(lease.task_id, context.lease.fencing_token, response.id, MODEL)
            while response.status in RUNNING:
                context.wait(POLL_SECONDS)  # raises if the lease is lost
                response = openai.responses.retrieve(response.id)
                context.progress()  # lets the worker renew the lease
        finally:
            if response.status in RUNNING:
                cancel(openai, response.id)

    with suppress(Unavailable):  # keep the answer; the sweeper records the cost later
        record(store, response)
    if response.status == "incomplete":  # another attempt would reach the same limit
        if not response.output_text:
            raise Failed(f"the response {response.id} was cut off before its answer", retry=False)
    elif response.status != "completed":
        raise Failed(f"the response {response.id} ended as {response.status}")
    return response.output_text


if __name__ == "__main__":
    worker = Worker("research")
    worker.handles()(research)
    worker.run()
