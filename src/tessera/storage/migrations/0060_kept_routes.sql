-- A task keeps its route when a service of version 0.9 edits it. Otherwise any worker could claim it.
create trigger if not exists route_kept after update of uses on tasks
when old.own_uses is not null and new.own_uses is not null and new.uses is not old.uses begin
  update tasks set uses = old.uses where serial = old.serial;
end;
