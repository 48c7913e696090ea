"""The ways to deliver a wake-up prompt to an agent, such as a tmux pane, a command or a file.

Each is a kind of endpoint. `protocol.py` defines their interface.
"""
