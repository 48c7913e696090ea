-- A change's rows go with its task, also if a process of version 0.9 erases that task without knowing them.
create trigger if not exists task_deleted after delete on tasks begin
  delete from code_rounds where serial = old.serial;
  delete from code_changes where serial = old.serial;
end;
