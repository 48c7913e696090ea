-- The settings that were explicitly set to their default value, separated by spaces.
alter table queues add column pinned_settings text;

-- Null unless a Python app made the task's latest claim. Then the attempts that its function allows, or 0 for the queue's.
alter table tasks add column app_attempts integer;

-- The versions of the declarations that an app's worker runs, as a JSON array (see queue/declared.py).
alter table workers add column announced_versions text;
