"""Run an agent in a pseudo-terminal, and type into it when that is safe."""
