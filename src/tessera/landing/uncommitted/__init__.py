"""Copy the user's uncommitted files into the private clone, for tasks that read or continue them."""
