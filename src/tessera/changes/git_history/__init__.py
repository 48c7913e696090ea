"""Read the history of the user's repository, to find out what has become of landed work and of branches."""
