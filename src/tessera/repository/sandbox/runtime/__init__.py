"""The sandbox-runtime backend, on macOS and Linux. docs/reference/sandbox.md lists its limits."""
