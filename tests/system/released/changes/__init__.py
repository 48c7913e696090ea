"""The changes of releases up to 0.9, which stored each round and each landing as a task."""
