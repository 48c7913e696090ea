-- A worker holds a permit until this time, even if the lease ends while the step's thread is still running.
alter table permits add column held_until integer;

-- The places of the tasks whose steps wait for a shared limit (see queue/limits/shared_usage.py). `due_at` is when the task should ask
-- again. `is_waiting` is 0 while another limit blocks the step.
create table places (
  resource text not null,
  serial integer not null,
  permit text not null,
  tenant text not null,
  priority integer not null,
  turn integer not null,
  joined_at integer not null,
  due_at integer not null,
  is_waiting integer not null,
  primary key (serial, resource)
) strict, without rowid;
create index places_in_order on places (resource, priority desc, turn, joined_at, serial);
create index places_of_tenant on places (resource, tenant, turn);
create index places_by_due on places (due_at);
