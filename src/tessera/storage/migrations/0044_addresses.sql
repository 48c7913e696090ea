-- The claimable tasks of each recipient, who is the last entry of `uses` (see queue/limits/resources.py).
create index tasks_ready_for on tasks (queue, substr(uses, instr(uses, '"~ *')), priority desc, created_at, task_id)
  where state = 0 and due is null and instr(uses, '"~ *') > 0;

-- The tasks whose ending `sender` has not read yet. There is no foreign key, so a row can outlive its task.
create table sent_tasks (
  serial integer primary key,
  sender text not null
) strict;
create index sent_tasks_of_sender on sent_tasks (sender, serial);
