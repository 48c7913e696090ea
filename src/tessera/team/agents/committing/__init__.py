"""Turn an agent's finished work into a checked commit and a task result."""
