"""`tessera init`: detect how a repository is installed and tested, and write its `swarm.toml`."""
