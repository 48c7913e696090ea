"""Run an agent on a task: over the Agent Client Protocol, as a plain command, or in a live session."""
