-- Row locks that an operation takes before it reads a schedule that another transaction may change.

-- name: schedule_named
-- Lock a schedule.
select s.name from schedules s where s.name = :name for no key update;
