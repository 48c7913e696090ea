"""A worker on the official `mcp` SDK: claim tasks and submit results with Tessera's tools.

python examples/mcp_worker.py QUEUE

It counts the words of each task, and exits when the queue is empty. An agent of your own would pass the
tools from `client.list_tools()` to its model instead of calling them itself.
"""

from __future__ import annotations

import asyncio
import os
import sys
from typing import Any

from mcp import Client, StdioServerParameters
from mcp.client.stdio import stdio_client

# The server sends the heartbeats. It needs the environment for TESSERA_STORE and TESSERA_KEY.
SERVER = StdioServerParameters(command="tessera", args=["mcp", "stdio"], env=dict(os.environ))


async def call(client: Client, tool: str, **arguments: Any) -> Any:
    """Call a tool, and return its result. A failed call has a JSON description of the problem as its text."""
    result = await client.call_tool(tool, arguments)
    if result.is_error:
        problem = "".join(part.text for part in result.content if part.type == "text")
        raise RuntimeError(f"{tool} failed: {problem}")
    return result.structured_content


async def work(client: Client, queue: str) -> None:
    """Finish the queue's tasks, one at a time."""
    while lease := (await call(client, "claim", queue=queue, worker="counter", wait_seconds=0))["lease"]:
        task_id = lease["task_id"]
        token = lease["fencing_token"]
        text = lease["brief"].get("do", "")  # the text of a task that was added in words
        receipt = await call(
            client,
            "submit",
            task_id=task_id,
            fencing_token=token,
            output={"words": len(text.split())},
            idempotency_key=f"{task_id}:{token}",  # makes the call safe to repeat
        )
        print(f"{task_id}: {receipt['state']}")


async def main(queue: str) -> int:
    """Start the server, work on the queue, and return the exit code."""
    async with Client(stdio_client(SERVER)) as client:
        try:
            await work(client, queue)
        except RuntimeError as error:
            print(error, file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(asyncio.run(main(sys.argv[1])))
