"""The side of started agents that their *lead*, the agent in the user's terminal, sees.

Tessera starts these agents for the tasks that a lead delegates. `team/supervisor` runs them.
"""
