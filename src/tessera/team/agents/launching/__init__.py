"""Choose an agent program, install it, and give it access to its files and its model."""
