"""Run a project's check, and learn the result of each of its tests."""
