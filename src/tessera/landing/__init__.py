"""Get an agent's commits into the target branch. This is called landing.

The merge worker passes each submitted change through `merging.pipeline`: `review` collects the approvals,
`gates` looks for weakened tests and for secrets, and `merging.merge_queue` or `pull_requests` merges the
branch. `lifecycle` has the stored records that all of them share with the agents.
"""
