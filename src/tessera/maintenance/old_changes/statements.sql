-- name: count_old_teams
-- row: Scalar
-- Count the queues that have a merge queue. This also runs on older schemas.
select count(*) as value from queues q cross join queues l on l.name = q.name || '.landing';

-- name: conversion_cursor
-- row: Scalar
-- The serial after which the conversion of old changes continues. No row unless one is in progress.
select value from meta where name = 'converting_after';

-- name: begin_conversion
-- Record the newest task that the conversion of old changes is certain to see.
insert into meta (name, value) values ('converted_until', (select coalesce(max(serial), 0) from tasks))
on conflict (name) do update set value = excluded.value;

-- name: end_conversion
-- Record that the conversion of old changes is complete.
delete from meta where name = 'converting_after';

-- name: first_tasks_after
-- row: Scalar
-- The serials of the next tasks in `queues` (a JSON array of numbers) that are not retries.
select serial as value from tasks
where serial > :after and queue + 0 in integers(:queues) and requeued_from is null order by serial limit :limit;

-- name: closed_issues_among
-- row: Scalar
-- Those of the tasks in `serials` (a JSON array) whose newest note about their issue says that it was closed.
select n.serial as value from json_each(:serials) j cross join notes n on n.note = (
  select max(m.note) from notes m where m.serial = j.value::bigint and m.kind in ('issue_closed', 'issue_reopened'))
where n.kind = 'issue_closed';

-- name: adopt_task
-- Give the task that holds a converted change its labels and its depth.
update tasks set labels = :labels, depth = :depth, revision = revision + 1 where task_id = :task_id;

-- name: adopt_questions
-- Move the questions of the task `serial` to another task, which keeps their ids valid.
update questions set (serial, queue) = (select t.serial, t.queue from tasks t where t.task_id = :task_id)
where serial = :serial;

-- name: rename_dependency
-- Make a task's questions about a failed dependency name another task. `old` and `new` are JSON strings.
update questions set subject = replace(subject, :old, :new) where serial = :serial and purpose = 'dependency';
