"""The HTTP service: the API, MCP endpoint, metrics and web UI, with authentication and admission control.

`service` handles each request, and `running` opens the store and runs the timers and alerts. For
`tessera serve`, `lifecycle` owns the process and `server` configures uvicorn. `asgi` runs the same service
inside another application. The web UI is in `pages`.
"""
