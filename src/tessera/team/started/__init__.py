"""The lead's side of the agents that it starts. `team/supervisor` runs them."""
