"""The table of all operations, and the `Tessera` class, which has a Python method for each."""
