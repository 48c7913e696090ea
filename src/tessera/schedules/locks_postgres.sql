-- What a verb locks before it reads a row, other than a task's, that it decides by and another one may change.

-- name: schedule_named
-- A schedule.
select s.name from schedules s where s.name = :name for no key update;
