-- A budget covers a workflow, whose tasks name it, or the queue, task or family `name`, which belongs to `queue`.
-- It counts the costs whose timestamp starts with `period`, such as a date.
alter table budgets add column scope text not null default 'workflow';
alter table budgets add column name text;
alter table budgets add column queue integer;
alter table budgets add column period text not null default '';
create index budgets_by_name on budgets (name, scope) where name is not null;

-- 1 once the budget of a queue, task or family belongs to the queue. The steps of other queues skip the search.
alter table queues add column has_budgets integer not null default 0;
