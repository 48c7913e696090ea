"""The bridge between a task store and the wake service, which know nothing of each other.

`rules` says whom to wake. `ready_work` wakes idle agents while tasks are claimable, `events` sends one wake
per matching event, and `bridge` keeps both running through outages.

Why: docs/decisions/messages.md#the-bridge-follows-claimable-work
"""
