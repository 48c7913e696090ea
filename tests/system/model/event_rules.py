"""The state transition that each task event represents, as defined in conformance/spec.md."""

# event -> (the task's possible states before it, its possible states after it)
TRANSITIONS = {
    "enqueued": ({"nothing"}, {"ready", "waiting"}),
    "requeued": ({"nothing"}, {"ready", "waiting"}),
    "imported": ({"nothing"}, {"ready", "waiting", "done", "dead", "cancelled"}),
    "claimed": ({"ready"}, {"leased"}),
    "heartbeat": ({"leased"}, {"leased"}),
    "renewed": ({"leased"}, {"leased"}),
    "submitted": ({"leased"}, {"done", "failing"}),
    "lease_lapsed": ({"leased"}, {"failing"}),
    "retry_scheduled": ({"failing", "leased"}, {"ready"}),  # leased: its model job was cancelled
    "dead_lettered": ({"failing", "leased", "ready"}, {"dead"}),  # ready: its brief is damaged
    "released": ({"leased", "failing"}, {"ready"}),
    "split": ({"leased"}, {"waiting"}),
    "parked": (
        {"leased", "ready", "waiting"},
        {"waiting"},
    ),  # ready, waiting: a task that it needs has failed
    "held_back": ({"ready"}, {"waiting"}),
    "parent_ready": ({"waiting"}, {"ready"}),
    "dependencies_met": ({"waiting"}, {"ready"}),
    "resumed": ({"waiting"}, {"ready", "waiting"}),  # waiting: a child or dependency was requeued meanwhile
    "park_expired": ({"waiting"}, {"ready", "waiting"}),
    "cancelled": ({"ready", "leased", "waiting"}, {"cancelled"}),
}

# Task events that do not change the task's state.
INFORMATIONAL = (
    "job_registered", "job_updated", "jobs_cancel_requested", "dismissed", "edited", "noted",
    "asked", "answered", "message_sent",
)  # fmt: skip
