"""Notice that an ASGI server is shutting down.

uvicorn waits for open responses before it notifies the application, so an event stream would keep it running
forever. Its signal handler is a method of the server, through which the server's exit flag can be polled.
"""

from __future__ import annotations

import signal
from typing import Final

EXIT_POLL_SECONDS: Final = 0.5


def is_server_exiting() -> bool:
    """Return True if uvicorn is waiting for responses to end."""
    servers = (
        getattr(signal.getsignal(number), "__self__", None) for number in (signal.SIGTERM, signal.SIGINT)
    )
    return any(getattr(server, "should_exit", False) is True for server in servers)
