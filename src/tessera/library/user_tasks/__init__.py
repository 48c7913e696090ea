"""Act on a coding task through an open store, for the CLI, the web UI and the swarm."""
