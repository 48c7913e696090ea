-- Lists a queue's parked tasks, longest parked first, without scanning other tasks.
create index tasks_parked on tasks (queue, updated_at) where state = 2 and wait_reason = 2;
