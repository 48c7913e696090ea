-- The ready tasks that people see as waiting until they are `due`: their last lease ended with a suspension, for a timer,
-- a message, a budget or a limit. That attempt was no failure, so the index can omit delayed starts and most backoffs.
create index tasks_suspended on tasks (queue, due, lane, attempts, failures, serial)
  where state = 0 and due is not null and attempts > failures;
create view suspended_tasks as
select t.serial, t.queue, t.lane, t.due from tasks t
where t.state = 0 and t.due is not null and t.attempts > t.failures
  and t.attempts = (select w.suspended_attempt from task_waits w where w.serial = t.serial);

-- For the costs of a period.
create index jobs_by_time on jobs (created_at, job);

-- Earlier versions marked a message as received only when its task asked for the next one.
update task_messages set is_received = 1 where is_received = 0 and exists (
  select 1 from steps s where s.serial = task_messages.serial and s.name = 'receive'
    and (s.detail like '{"type":"received",%' or s.detail like '{"type":"refused",%')
    and s.detail like '%"number":' || task_messages.number || '}');
