"""Time a change through Tessera and by hand, in copies of any repositories."""
