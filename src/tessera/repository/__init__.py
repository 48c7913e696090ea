"""The repository that a team works on: its settings, git, forges, worktrees, sandbox and check.

`config` is the schema of `swarm.toml`. `git` holds a private clone with a worktree for each agent.
`workspace` sets a worktree up, `processes` and `sandbox` run commands in it, and `checks` runs the tests.
`languages` has the facts about each language, and `runners` what their test runners have in common.
"""
