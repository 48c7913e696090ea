"""Repositories that a release has set up for a team of agents, with the doubts in their stores."""
