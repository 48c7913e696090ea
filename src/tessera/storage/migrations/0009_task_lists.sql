-- Lets task lists filter by state, kind or queue without scanning other tasks.
create index tasks_in_lane on tasks (lane, state, serial);
