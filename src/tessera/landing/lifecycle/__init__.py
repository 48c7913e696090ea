"""The stored records of a coding task, and how it moves from an agent to a landing and back."""
