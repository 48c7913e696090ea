"""Tests of statistics over time."""
