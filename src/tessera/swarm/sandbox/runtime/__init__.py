"""The sandbox-runtime backend, on macOS and Linux. docs/explanations/security.md lists its limits."""
