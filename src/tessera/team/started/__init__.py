"""The lead's side of the agents that it starts. `swarm/on_demand` is the supervisor's side."""
