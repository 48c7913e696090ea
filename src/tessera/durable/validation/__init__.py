"""Convert arguments and answers to and from JSON by their type annotations."""
