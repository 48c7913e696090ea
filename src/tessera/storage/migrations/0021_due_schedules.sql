-- Find a queue's due schedules without reading those that are paused or not due.
create index schedules_by_slot on schedules (queue, next_at, name) where paused = 0;
create index schedules_by_settling on schedules (queue, settled_at, name) where paused = 0;
