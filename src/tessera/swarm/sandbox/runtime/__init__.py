"""The sandbox-runtime backend, on macOS and Linux. docs/security.md lists its limits."""
