"""Repositories that a release has set up for a team of agents, with the doubts and stops in their stores."""
