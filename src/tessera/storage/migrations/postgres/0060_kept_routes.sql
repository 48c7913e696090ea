-- A task keeps its route when a service of version 0.9 edits it. Otherwise any worker could claim it.
create or replace function keep_route() returns trigger language plpgsql as $$
begin
  new.uses := old.uses;
  return new;
end $$;
drop trigger if exists route_kept on tasks;
create trigger route_kept before update of uses on tasks for each row
  when (old.own_uses is not null and new.own_uses is not null) execute function keep_route();
