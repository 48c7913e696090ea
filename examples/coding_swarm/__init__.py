"""A swarm of coding agents working on one repository. Run it with `python -m examples.coding_swarm`."""
