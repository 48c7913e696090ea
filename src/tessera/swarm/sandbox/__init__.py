"""Run agents and their code in a sandbox. docs/explanations/security.md lists the guarantees."""
