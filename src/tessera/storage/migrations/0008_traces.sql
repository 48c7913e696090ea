-- The trace context of the enqueue, propagated for the task's lifetime.
alter table briefs add column traceparent text collate "default";
