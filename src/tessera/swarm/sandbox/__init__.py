"""Run agents and their code in a sandbox. docs/security.md lists the guarantees."""
