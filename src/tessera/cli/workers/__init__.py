"""Commands that start workers: `work`, `land` and the swarm commands."""
