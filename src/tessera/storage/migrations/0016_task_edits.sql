-- Adds automatic cancellation at `cancel_at`, and edits of queued tasks. `task_edits` stores the previous values for
-- undo, with the brief and title only if they changed.
alter table tasks add column cancel_at integer;
create index tasks_expiring on tasks (queue, cancel_at) where cancel_at is not null and state in (0, 2);

create table task_edits (
  edit integer primary key,
  change_id text not null,
  serial integer not null references tasks,
  key_id text,
  edited_at integer not null,
  queue integer not null,
  priority integer not null,
  not_before integer,
  cancel_at integer,
  sha256 text not null,
  brief text,
  title text
) strict;
create index task_edits_of_task on task_edits (serial, edit);
