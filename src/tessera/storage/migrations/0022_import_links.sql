-- Links from an imported task to a dependency or inherited child that comes later in the export. The end of the import
-- moves them to task_deps. `is_counted` is 1 if the task's pending_deps or pending_children already includes the link.
create table import_links (
  serial integer not null,
  other_id text not null,
  other_created_at integer not null,
  is_child integer not null,
  is_counted integer not null,
  primary key (serial, other_id)
) strict, without rowid;

-- An export reads the idempotency keys of removed tasks by leaf.
create index removed_keys_of_leaf on removed_keys (leaf);
