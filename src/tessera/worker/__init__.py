"""Workers that claim tasks, run your handlers and submit the results.

Example:
    from tessera.worker import Park, Worker

    worker = Worker("mail", "http://127.0.0.1:8787", parallel=4)  # reads the API key from TESSERA_KEY

    @worker.handles("send")
    def send(lease, context):
        if not lease.inputs:
            return Park(f"Send this to {lease.brief['to']}?")
        return {"sent": lease.inputs[-1].input["approved"]}

    worker.run()  # until SIGTERM
"""

from tessera.worker.context import Context
from tessera.worker.outcomes import Failed, Park, Release, Split, Stopped, Unfit
from tessera.worker.reports import Listener, Report
from tessera.worker.worker import Worker

__all__ = [
    "Context",
    "Failed",
    "Listener",
    "Park",
    "Release",
    "Report",
    "Split",
    "Stopped",
    "Unfit",
    "Worker",
]
