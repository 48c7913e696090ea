"""The rules that a project gives to agents, in files such as `AGENTS.md`. Start at `project_rules.py`."""
