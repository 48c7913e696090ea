"""Run the agents that a lead starts. `team/started` is the lead's side."""
