"""Admission control and long polling, for claims and the other requests that wait."""
