-- name: pages_wrong
-- row: Text
-- A quick integrity check, since D1 does not allow the full one. Returns the single row `ok` if there are no
-- problems.
pragma quick_check;

-- name: import_task
-- rows: as arrays
-- Insert tasks, numbered in the order given.
-- The serial is automatic, unless the newest task was erased.
insert into tasks (serial, {PortableColumns})
select (select value + 1 + j.key from meta where name = 'last_serial' and value >= coalesce((select max(serial) from tasks), 0)),
  {:PortableColumns}
from given_rows j order by j.key;

-- name: import_relatives
-- rows: as arrays
-- Set the parents and predecessors that are given, and add to the counts of relatives. Each task has one row.
update tasks set parent = coalesce((select p.serial from tasks p where p.task_id = :parent_id), tasks.parent),
  requeued_from = coalesce((select p.serial from tasks p where p.task_id = :predecessor_id), requeued_from),
  children = children + :children, pending_children = pending_children + :pending_children,
  dependencies = dependencies + :dependencies, pending_deps = pending_deps + :pending_deps,
  dependents = dependents + :dependents, revision = revision + 1
from given_rows j where tasks.task_id = :task_id;

-- name: import_link
-- rows: as arrays
-- Insert dependencies and inherited children.
insert into task_deps (dependency, dependent, is_child)
select o.serial, t.serial, :is_child
from given_rows j cross join tasks o on o.task_id = :other_id cross join tasks t on t.task_id = :task_id;

-- name: import_result
-- rows: as arrays
-- Insert results with their receipts, numbered in the order given.
insert into results (result, idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at,
                     state)
select 1 + j.key + max(coalesce((select max(result) from results), 0),
                       coalesce((select value from meta where name = 'epoch'), 0),
                       coalesce((select value from meta where name = 'last_result'), 0)),
  :idempotency_key, t.serial, :fencing_token, :worker, :ok, :output, :error, :sha256, :submitted_at, :state
from given_rows j cross join tasks t on t.task_id = :task_id order by j.key;
