"""The bridge between a task store and the wake service, which know nothing of each other.

A *wake* is a prompt to an idle agent. `rules` says whom to wake, and `ready_work` wakes them while tasks are
claimable. `bridge` also sends one wake per matching event, and keeps both running through outages.

Why: docs/decisions/messages.md#the-bridge-follows-claimable-work
"""
