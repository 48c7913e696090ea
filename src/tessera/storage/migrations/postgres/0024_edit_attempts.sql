-- The task's attempts at the time of an edit; null for earlier edits. After a later claim, the task's start time comes
-- from a backoff or a release, and undoing the edit must not reset it.
alter table task_edits add column attempts bigint;
