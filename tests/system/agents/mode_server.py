"""The `tessera` command, with joined tools that only report whether their caller is in a read-only mode."""

import asyncio

from tessera.cli.main import main
from tessera.mcp.declarations import Result
from tessera.team.joined.routing import Teammate


async def report_mode(teammate, *_):
    return Result(f"read-only: {await asyncio.to_thread(teammate._session.is_read_only)}")


if __name__ == "__main__":
    Teammate._call = report_mode
    main(prog_name="tessera")
