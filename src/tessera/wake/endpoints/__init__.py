"""The kinds of endpoint that a wake can be written to. `protocol.py` defines their interface."""
