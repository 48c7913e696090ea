"""Tests of the operations on changes."""
