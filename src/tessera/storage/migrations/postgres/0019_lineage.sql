-- Requeue lineage. The SQLite migration of the same name explains the columns.
alter table task_deps add column is_child bigint not null default 0;

create table task_keys (
  serial bigint primary key,
  unique_key text collate "C" not null,
  after_end bigint
);
insert into task_keys (serial, unique_key, after_end)
select u.serial, u.unique_key, u.after_end from unique_keys u join tasks t on t.serial = u.serial
on conflict (serial) do nothing;

create table missing_inputs (
  serial bigint primary key
);
