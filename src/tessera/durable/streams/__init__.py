"""Streams: the chunks that steps emit, from the worker to the store and on to any number of readers."""
