-- A budget covers a workflow, whose tasks name it, or the queue, task or family `name`, which belongs to `queue`.
-- It counts the costs whose timestamp starts with `period`, such as a date.
alter table budgets add column scope text collate "C" not null default 'workflow';
alter table budgets add column name text collate "C";
alter table budgets add column queue bigint;
alter table budgets add column period text collate "C" not null default '';
create index budgets_by_name on budgets (name, scope) where name is not null;

-- 1 once such a budget belongs to the queue. The steps of other queues skip the search.
alter table queues add column has_budgets bigint not null default 0;
