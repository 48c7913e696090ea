"""Run agents and their code in a sandbox. docs/reference/sandbox.md lists the guarantees."""
