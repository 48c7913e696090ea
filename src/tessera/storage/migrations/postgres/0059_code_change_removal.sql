-- A change's rows go with its task, also if a process of version 0.9 erases that task without knowing them.
create or replace function remove_code_changes() returns trigger language plpgsql as $$
begin
  delete from code_rounds where serial in (select serial from deleted);
  delete from code_changes where serial in (select serial from deleted);
  return null;
end $$;
drop trigger if exists task_deleted on tasks;
create trigger task_deleted after delete on tasks referencing old table as deleted
  for each statement execute function remove_code_changes();
