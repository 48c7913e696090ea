"""Recurring tasks, scheduled by a cron expression or at a fixed interval.

A *slot* is one point in time at which a schedule is due.
"""
