"""The review step before a merge, in which a reviewer agent, a person or both judge a commit."""
