"""`tessera demo`: a queue and a swarm on a scratch repository, with scripted agents in place of models."""
