"""`tessera demo`: a lead and its team on a scratch repository, with scripts in place of the models."""
