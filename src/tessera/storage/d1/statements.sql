-- The D1 engine's own statements. Each writer has a commit marker in `marks` with the number of its last
-- batch, which shows whether a batch committed if its response was lost.

-- name: opening
-- row: Opening
-- The clock, the latest stored timestamp and the commit counter that this batch sees. Tests pass a scripted
-- clock.
select coalesce(:scripted, cast(unixepoch('subsec') * 1000000 as integer)) as now,
  coalesce((select max(value) from (select value from meta where name = 'last_instant'
    union all select at from (select at from events order by seq desc limit 1))), 0) as last,
  (select coalesce(sum(number), 0) from marks) as commits;

-- name: leave_mark
-- Record a writer's next batch number. Changes nothing if that batch was abandoned, or while the store is
-- write-locked.
insert into marks (writer, number, given_up, at)
select :writer, :number, 0, unixepoch()
where not exists (select 1 from holds where hold = 1 and until > unixepoch())
on conflict (writer) do update set number = excluded.number, given_up = 0, at = excluded.at
where marks.number < excluded.number;

-- name: give_up
-- Abandon a batch whose response was lost, unless it committed. It can then never commit, however late it
-- arrives.
insert into marks (writer, number, given_up, at) values (:writer, :number, 1, unixepoch())
on conflict (writer) do update set number = excluded.number, given_up = 1, at = excluded.at
where marks.number < excluded.number;

-- name: was_given_up
-- row: Scalar
-- Return 1 if a writer's last batch was abandoned.
select given_up as value from marks where writer = :writer and number = :number;

-- name: add_old_marks
-- Merge the markers of writers that have been idle for an hour, so that their numbers still count in
-- `opening`.
insert into marks (writer, number, given_up, at)
select '', sum(number), 0, max(at) from marks
where writer <> '' and at < (select max(at) from marks) - 3600 having count(*) > 0
on conflict (writer) do update set number = marks.number + excluded.number;

-- name: sweep_marks
-- Delete the markers that `add_old_marks` has merged.
delete from marks where writer <> '' and at < (select max(at) from marks) - 3600;

-- name: lost
-- row: OptionalText
-- Abort the batch unless a condition holds. The error for the invalid JSON path names the condition.
select case when :is_so then null else json_extract('{}', :what || changes()) end as value;

-- name: commits_of_others
-- row: Scalar
-- A counter that changes with every batch of another process. This process's writer names start with `node`.
select coalesce(sum(number), 0) as value from marks where substr(writer, 1, length(:node)) <> :node;

-- name: hold
-- row: OptionalText
-- Take a store lock for `seconds`, unless another process holds it. Returns a row on success.
insert into holds (hold, holder, until) values (:hold, :holder, unixepoch() + :seconds)
on conflict (hold) do update set holder = excluded.holder, until = excluded.until
where holds.holder = excluded.holder or holds.until <= unixepoch()
returning holder as value;

-- name: keep_hold
-- row: OptionalText
-- Renew a store lock. Returns no row if it has expired, even briefly.
update holds set until = unixepoch() + :seconds where hold = :hold and holder = :holder and until > unixepoch()
returning holder as value;

-- name: let_go
-- Release a store lock.
delete from holds where hold = :hold and holder = :holder;
