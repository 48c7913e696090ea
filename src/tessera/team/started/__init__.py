"""The lead's side of the agents that it starts. `team/on_demand` is the supervisor's side."""
