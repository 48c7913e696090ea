"""The landing stage in which a reviewer agent, a person or both decide on a commit."""
