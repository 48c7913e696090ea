-- The part of `spent_tokens` that has no price. A budget that has only dollars has a ceiling for it.
alter table budgets add column unpriced_tokens integer not null default 0;

-- The ready tasks that people may see as waiting until they are `due`. A suspension is an attempt but no failure, unless a
-- claim has found the task's budget spent. The index can thus omit most delayed starts and backoffs.
create index tasks_maybe_suspended on tasks (queue, due, lane, attempts, failures, serial, budget, labels)
  where state = 0 and due is not null and (attempts > failures or budget is not null or labels is not null);
drop view suspended_tasks;
create view suspended_tasks as
select t.serial, t.queue, t.lane, t.due from tasks t
where t.state = 0 and t.due is not null and (t.attempts > t.failures or t.budget is not null or t.labels is not null)
  and t.attempts = (select w.suspended_attempt from task_waits w where w.serial = t.serial);
drop index tasks_suspended;
