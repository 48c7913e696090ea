-- A worker holds a permit until this time, even if the lease ends while the step's thread is still running.
alter table permits add column held_until bigint;

-- The places of the tasks whose steps wait for a shared limit (see limits/lines.py). `due_at` is when the task should ask
-- again. `is_waiting` is 0 while another limit blocks the step.
create table places (
  resource text collate "C" not null,
  serial bigint not null,
  permit text collate "C" not null,
  tenant text collate "C" not null,
  priority bigint not null,
  turn bigint not null,
  joined_at bigint not null,
  due_at bigint not null,
  is_waiting bigint not null,
  primary key (serial, resource)
);
create index places_in_order on places (resource, priority desc, turn, joined_at, serial);
create index places_of_tenant on places (resource, tenant, turn);
create index places_by_due on places (due_at);
