-- The engine's own statements. Each process that writes has a row in `marks`, with the number of its last batch: so it
-- can be asked whether a batch was committed whose answer was lost.

-- name: opening
-- row: Opening
-- The clock, and the state of the store that the reads of this batch see. A scripted clock takes its place in tests.
select coalesce(:scripted, cast(unixepoch('subsec') * 1000000 as integer)) as now,
  coalesce((select max(value) from (select value from meta where name = 'last_instant'
    union all select at from (select at from events order by seq desc limit 1))), 0) as last,
  (select coalesce(sum(number), 0) from marks) as commits;

-- name: leave_mark
-- The number of a writer's next batch. It changes nothing if that number was given up, or while the store is copied.
insert into marks (writer, number, given_up, at)
select :writer, :number, 0, unixepoch()
where not exists (select 1 from holds where hold = 1 and until > unixepoch())
on conflict (writer) do update set number = excluded.number, given_up = 0, at = excluded.at
where marks.number < excluded.number;

-- name: give_up
-- Give up a batch whose answer was lost, unless it was committed. It never will be then, however late it arrives.
insert into marks (writer, number, given_up, at) values (:writer, :number, 1, unixepoch())
on conflict (writer) do update set number = excluded.number, given_up = 1, at = excluded.at
where marks.number < excluded.number;

-- name: was_given_up
-- row: Scalar
-- Whether the last batch of a writer was given up.
select given_up as value from marks where writer = :writer and number = :number;

-- name: add_old_marks
-- Writers that have been silent for an hour share one mark, so that their numbers still count in `opening`.
insert into marks (writer, number, given_up, at)
select '', sum(number), 0, max(at) from marks
where writer <> '' and at < (select max(at) from marks) - 3600 having count(*) > 0
on conflict (writer) do update set number = marks.number + excluded.number;

-- name: sweep_marks
-- Then their own marks go.
delete from marks where writer <> '' and at < (select max(at) from marks) - 3600;

-- name: lost
-- row: OptionalText
-- End the batch if a condition does not hold. A path that is none is an error that tells which one it was.
select case when :is_so then null else json_extract('{}', :what || changes()) end as value;

-- name: commits_of_others
-- row: Scalar
-- A number that changes with every batch of other processes; the writers of this one begin with `node`.
select coalesce(sum(number), 0) as value from marks where substr(writer, 1, length(:node)) <> :node;

-- name: hold
-- row: OptionalText
-- Take one of the holds on the store for some seconds, unless another process has it. Answers with a row if that is so.
insert into holds (hold, holder, until) values (:hold, :holder, unixepoch() + :seconds)
on conflict (hold) do update set holder = excluded.holder, until = excluded.until
where holds.holder = excluded.holder or holds.until <= unixepoch()
returning holder as value;

-- name: keep_hold
-- row: OptionalText
-- Keep a hold for some seconds more. Answers with no row if it has ended meanwhile, even for a moment.
update holds set until = unixepoch() + :seconds where hold = :hold and holder = :holder and until > unixepoch()
returning holder as value;

-- name: let_go
-- Others may have the hold.
delete from holds where hold = :hold and holder = :holder;
