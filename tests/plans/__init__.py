"""Tests of reading plans and storing their tasks."""
