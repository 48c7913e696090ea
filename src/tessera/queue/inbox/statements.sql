-- name: inbox_start
-- row: Scalar
-- Get the number of the first row that needs an action, or null. See delivery.py for 'needs'.
select (select number from inbox where {is_pending_in_inbox} order by number limit 1) as value;

-- name: inbox_end
-- row: Scalar
-- Get the number of the last row that needs an action, or null.
select (select number from inbox where {is_pending_in_inbox} order by number desc limit 1) as value;

-- name: inbox_page
-- row: InboxRow
-- Get the first rows that need an action: at most `limit`, and one more than fit in `bytes`.
select number, task_id, payload, key_id, created_at, coalesce(action, 'enqueue') as action, problem, layout from (
  select number, task_id, payload, key_id, created_at, action, problem, layout,
    sum(length(cast(payload as blob))) over (order by number) - length(cast(payload as blob)) as bytes_before
  from inbox where {is_pending_in_inbox} order by number limit :limit) i
where bytes_before < :bytes order by number;

-- name: add_inbox_row
-- Add a row to the inbox of a test's store.
insert into inbox (task_id, payload, key_id, created_at, action, problem, layout)
values (:task_id, :payload, :key_id, :created_at, :action, :problem, :layout);

-- name: save_inbox_row
-- Save what remains to be done about a task that cannot run.
update inbox set task_id = :task_id, action = :action, problem = :problem where number = :number;

-- name: remove_inbox_row
-- Remove a row whose task has entered its queue.
delete from inbox where number = :number;
