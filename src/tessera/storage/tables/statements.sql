-- Generated from `declarations.py` by `make generate`. Do not edit.

-- name: rows_of_tasks
-- row: RowCount
-- Count the rows of the tasks in `serials` (a JSON array).
select column1 as name, column2 as number from (values
  ('briefs', (select count(*) from briefs where serial in integers(:serials))),
  ('task_labels', (select count(*) from task_labels where serial in integers(:serials))),
  ('sent_tasks', (select count(*) from sent_tasks where serial in integers(:serials))),
  ('task_deps_by_dependency', (select count(*) from task_deps where dependency in integers(:serials))),
  ('task_deps_by_dependent', (select count(*) from task_deps where dependent in integers(:serials))),
  ('missing_inputs', (select count(*) from missing_inputs where serial in integers(:serials))),
  ('task_keys', (select count(*) from task_keys where serial in integers(:serials))),
  ('unique_keys', (select count(*) from unique_keys where serial in integers(:serials))),
  ('progress', (select count(*) from progress where serial in integers(:serials))),
  ('code_changes', (select count(*) from code_changes where serial in integers(:serials))),
  ('code_rounds', (select count(*) from code_rounds where serial in integers(:serials))),
  ('park_schemas', (select count(*) from park_schemas where serial in integers(:serials))),
  ('results', (select count(*) from results where serial in integers(:serials))),
  ('task_inputs', (select count(*) from task_inputs where serial in integers(:serials))),
  ('questions', (select count(*) from questions where serial in integers(:serials))),
  ('notes', (select count(*) from notes where serial in integers(:serials))),
  ('jobs', (select count(*) from jobs where serial in integers(:serials))),
  ('task_edits', (select count(*) from task_edits where serial in integers(:serials))),
  ('transcripts', (select count(*) from transcripts where serial in integers(:serials))),
  ('steps', (select count(*) from steps where serial in integers(:serials))),
  ('step_blobs', (select count(*) from step_blobs where serial in integers(:serials))),
  ('task_waits', (select count(*) from task_waits where serial in integers(:serials))),
  ('group_members', (select count(*) from group_members where serial in integers(:serials))),
  ('group_members_by_child', (select count(*) from group_members where child in integers(:serials))),
  ('task_messages', (select count(*) from task_messages where serial in integers(:serials))),
  ('alert_tasks', (select count(*) from alert_tasks where serial in integers(:serials)))
) v where column2 > 0;

-- name: remove_briefs
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from briefs where serial in integers(:serials);

-- name: remove_task_labels
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from task_labels where serial in integers(:serials);

-- name: remove_sent_tasks
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from sent_tasks where serial in integers(:serials);

-- name: remove_task_deps_by_dependency
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from task_deps where dependency in integers(:serials);

-- name: remove_task_deps_by_dependent
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from task_deps where dependent in integers(:serials);

-- name: remove_missing_inputs
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from missing_inputs where serial in integers(:serials);

-- name: remove_task_keys
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from task_keys where serial in integers(:serials);

-- name: remove_unique_keys
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from unique_keys where serial in integers(:serials);

-- name: remove_progress
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from progress where serial in integers(:serials);

-- name: remove_code_changes
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from code_changes where serial in integers(:serials);

-- name: remove_code_rounds
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from code_rounds where serial in integers(:serials);

-- name: remove_park_schemas
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from park_schemas where serial in integers(:serials);

-- name: remove_results
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from results where serial in integers(:serials);

-- name: remove_task_inputs
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from task_inputs where serial in integers(:serials);

-- name: remove_questions
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from questions where serial in integers(:serials);

-- name: remove_notes
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from notes where serial in integers(:serials);

-- name: remove_jobs
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from jobs where serial in integers(:serials);

-- name: remove_task_edits
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from task_edits where serial in integers(:serials);

-- name: remove_transcripts
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from transcripts where serial in integers(:serials);

-- name: remove_steps
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from steps where serial in integers(:serials);

-- name: remove_step_blobs
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from step_blobs where serial in integers(:serials);

-- name: remove_task_waits
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from task_waits where serial in integers(:serials);

-- name: remove_group_members
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from group_members where serial in integers(:serials);

-- name: remove_group_members_by_child
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from group_members where child in integers(:serials);

-- name: remove_task_messages
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from task_messages where serial in integers(:serials);

-- name: remove_alert_tasks
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from alert_tasks where serial in integers(:serials);

-- name: queue_contents
-- row: RowCount
-- Count the rows that belong to a queue.
select column1 as name, column2 as number from (values
  ('unique_keys', (select count(*) from unique_keys where queue = :queue)),
  ('notes', (select count(*) from notes where queue = :queue and serial is null)),
  ('held_locks', (select count(*) from held_locks where queue = :queue)),
  ('task_groups', (select count(*) from task_groups where queue = :queue)),
  ('limit_states', (select count(*) from limit_states where queue = :queue)),
  ('workers', (select count(*) from workers where queue = :queue)),
  ('agents', (select count(*) from joined_agents where queue = :queue)),
  ('retention_periods', (select count(*) from retention_terms where name = :name and what in ('tasks', 'outputs', 'transcripts', 'events'))),
  ('settings', (select count(*) from queue_settings where queue = :queue)),
  ('instructions', (select count(*) from instructions where queue = :queue)),
  ('instructions_shown', (select count(*) from instructions_shown where queue = :queue)),
  ('limits', (select count(*) from limits where queue = :queue)),
  ('budgets', (select count(*) from budgets where queue = :queue and scope = 'queue'))
) v where column2 > 0;

-- name: clear_unique_keys
-- Delete a page of a queue's rows.
delete from unique_keys where (queue, unique_key) in (
  select queue, unique_key from unique_keys where queue = :queue limit :limit);

-- name: clear_notes
-- Delete a page of a queue's rows.
delete from notes where (note) in (
  select note from notes where queue = :queue and serial is null limit :limit);

-- name: clear_held_locks
-- Delete a page of a queue's rows.
delete from held_locks where (task_id) in (
  select task_id from held_locks where queue = :queue limit :limit);

-- name: clear_task_groups
-- Delete a page of a queue's rows.
delete from task_groups where (task_group) in (
  select task_group from task_groups where queue = :queue limit :limit);

-- name: clear_limit_states
-- Delete a page of a queue's rows.
delete from limit_states where (queue, resource, kind) in (
  select queue, resource, kind from limit_states where queue = :queue limit :limit);

-- name: clear_workers
-- Delete a page of a queue's rows.
delete from workers where (worker, queue) in (
  select worker, queue from workers where queue = :queue limit :limit);

-- name: clear_agents
-- Delete a page of a queue's rows.
delete from joined_agents where (queue, name, machine) in (
  select queue, name, machine from joined_agents where queue = :queue limit :limit);

-- name: clear_retention_periods
-- Delete a page of a queue's rows.
delete from retention_terms where (what, name) in (
  select what, name from retention_terms where name = :name and what in ('tasks', 'outputs', 'transcripts', 'events') limit :limit);

-- name: clear_settings
-- Delete a page of a queue's rows.
delete from queue_settings where (queue) in (
  select queue from queue_settings where queue = :queue limit :limit);

-- name: clear_instructions
-- Delete a page of a queue's rows.
delete from instructions where (queue, kind, version) in (
  select queue, kind, version from instructions where queue = :queue limit :limit);

-- name: clear_instructions_shown
-- Delete a page of a queue's rows.
delete from instructions_shown where (queue, worker, kind) in (
  select queue, worker, kind from instructions_shown where queue = :queue limit :limit);

-- name: clear_limits
-- Delete a page of a queue's rows.
delete from limits where (queue, kind, resource) in (
  select queue, kind, resource from limits where queue = :queue limit :limit);

-- name: clear_budgets
-- Delete a page of a queue's rows.
delete from budgets where (budget) in (
  select budget from budgets where queue = :queue and scope = 'queue' limit :limit);

-- name: not_exported
-- row: RowCount
-- Count the data that an export of selected queues omits.
select column1 as name, column2 as number from (values
  ('events', (select count(*) from events)),
  ('keys', (select count(*) from keys where revoked_at is null and expires_at > :now)),
  ('leases', (select count(*) from leases)),
  ('retention_periods', (select count(*) from retention_terms)),
  ('signing_keys', (select count(*) from receipt_log)),
  ('open_alerts', (select count(*) from alerts where closed_at is null)),
  ('workspaces', (select count(*) from workspaces)),
  ('transcripts', (select count(*) from transcripts where number = 1)),
  ('records', (select count(*) from record_heads where store <> 'negative.knowledge')),
  ('label_budgets', (select count(*) from budget_rules)),
  ('feeds', (select count(*) from feeds)),
  ('buckets', (select count(*) from buckets where created_at is not null)),
  ('objects', (select count(*) from object_heads)),
  ('blobs', (select count(*) from blobs where stands_alone = 1))
) v where column2 > 0;
