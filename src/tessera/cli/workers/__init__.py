"""Commands that start workers and coding agents, such as `work`, `up` and `land`."""
