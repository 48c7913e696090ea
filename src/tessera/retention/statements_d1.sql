-- name: remove_task
-- rows: as arrays
-- Delete a task, unless it has changed since it was read.
delete from tasks where (serial, revision) in (select :serial, :revision from given_rows j);

-- name: keep_removed_task
-- rows: as arrays
-- Insert a leaf for a removed task's result or final state. The id and hash are given in hex.
insert into removed_tasks (leaf, task, lane, fencing_token, state, at, sha256, removed_on, has_own_key)
select :leaf, unhex(:task), :lane, :fencing_token, :state, :at, unhex(:sha256), :removed_on, :has_own_key
from given_rows j order by j.key;

-- name: keep_removed_key
-- rows: as arrays
-- Insert the hashed idempotency key of a removed task's result, given in hex.
insert into removed_keys (key, leaf) select unhex(:key), :leaf from given_rows j order by j.key;

-- name: add_owner
-- rows: as arrays
-- Insert an owner of a removed task.
insert into removed_owners (task_id, owner) select :task_id, :owner from given_rows j;
