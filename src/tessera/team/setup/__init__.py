"""The set-up: detect its tools, draft `swarm.toml`, configure agent programs, and keep the consent."""
