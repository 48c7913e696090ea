"""Takes the locks of a transaction in an order that rules out deadlocks."""
