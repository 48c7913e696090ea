-- 1: the dependent is a requeued parent, and the dependency is a child that it inherited. The child keeps its own parent.
alter table task_deps add column is_child integer not null default 0;

-- The unique key that a task was enqueued with. `unique_keys` forgets it once another task takes the key, but a requeue
-- still needs it.
create table task_keys (
  serial integer primary key references tasks,
  unique_key text not null,
  after_end integer
) strict;
insert into task_keys (serial, unique_key, after_end)
select u.serial, u.unique_key, u.after_end from unique_keys u cross join tasks t on t.serial = u.serial
on conflict (serial) do nothing;

-- Dead and cancelled tasks that lost a child or dependency to retention. They cannot be requeued.
create table missing_inputs (
  serial integer primary key references tasks
) strict;
