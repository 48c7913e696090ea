"""Tests of concurrent waits and of clean-up after cancellation."""
