"""The stored records of a coding task, which its agent's worker and the merge worker share."""
