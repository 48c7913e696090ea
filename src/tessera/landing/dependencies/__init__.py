"""Give a task the work of its dependencies, and explain what a failed one holds up.

The queue decides when a task may start. `needed_tasks` then reads what its dependencies have delivered,
`earlier_work` merges any of that which the target branch lacks, and `own_change` keeps dropped commits out.
`blocked` and `task_status` describe the waiting tasks for reports.
"""
