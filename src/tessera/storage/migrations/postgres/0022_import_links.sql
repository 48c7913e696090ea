-- Links that an import has deferred. The SQLite migration of the same name explains the columns.
create table import_links (
  serial bigint not null,
  other_id text collate "C" not null,
  other_created_at bigint not null,
  is_child bigint not null,
  is_counted bigint not null,
  primary key (serial, other_id)
);

create index removed_keys_of_leaf on removed_keys (leaf);
