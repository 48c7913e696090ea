"""The SQLite storage engine. Several processes can use one file.

Each process has one writing connection, in `writer`. Concurrent operations share a commit, and one disk sync
covers all earlier commits. `readers` use separate connections, and also return only once the data that they
saw is on disk.

`thread_engine` serves threads, `loop_engine` the event loop of `tessera serve`, and `guest_engine` that of an
application that mounts the service. A worker's loop shares the threads' connection through `loop_writes`.

Why: docs/decisions/sqlite.md
"""
