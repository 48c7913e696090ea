"""Replay the bug fixes of any repositories, and count the evidence that Tessera reports for them."""
