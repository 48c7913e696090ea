-- Whom the remains of a removed task belong to, so that erasing still finds them (see retention/task_deletion.py).
create table removed_owners (
  task_id text collate "C" not null,
  owner text collate "C" not null,
  primary key (task_id, owner)
);
create index removed_of_owner on removed_owners (owner, task_id);

-- The only events with text from a task: `message_sent` names a mailbox, and the `enqueued` of a rerun names a step.
create index events_with_text on events (task_id) where (type = 52 and data is not null) or data like '{"from_step":%';
create index reruns_by_original on events ((split_part(data, '"', -2))) where data like '{"from_step":%';
