"""Run an agent on a task: over the Agent Client Protocol (`acp`), as a `command`, or in a `live` session.

`handler` has the steps that all three share. `attempts` prepares a worktree, `prompts` composes the prompt,
`turn_ending` decides whether the agent has finished, and `committing` commits its work.
"""
