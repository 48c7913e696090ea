"""Get an agent's commits into the target branch. This is called landing.

A finished task gets a merge task, which `merging.pipeline` runs: `review` collects the approvals, `gates`
looks for weakened tests and for secrets, and `merging.merge_queue` or `pull_requests` merges the branch.
`lifecycle` has the stored records that all of them share with the agents.
"""
