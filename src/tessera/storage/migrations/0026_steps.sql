-- The recorded steps of durable tasks. `number` counts a task's steps from 1. `output` and `detail` are JSON as the
-- worker wrote it, and `blobs` is a JSON array of hashes. `sha256` covers those three and the key. `size` estimates the
-- step's share of a response. `is_inherited` is 1 if a requeue copied the step from the task's predecessor.
create table steps (
  serial integer not null references tasks,
  number integer not null,
  size integer not null,
  attempt integer not null,
  is_inherited integer not null,
  recorded_at integer not null,
  key text not null,
  name text collate "default" not null,
  kind text collate "default" not null,
  duration_seconds real,
  model text collate "default",
  input_tokens integer,
  output_tokens integer,
  cost_usd real,
  sha256 text not null,
  error text collate "default",
  blobs text collate "default" not null,
  detail text collate "default" not null,
  output text collate "default" not null,
  primary key (serial, number)
) strict;
create unique index steps_by_key on steps (serial, key);

-- The large outputs of steps. The content is the chunks of `upload`, which a task shares only with its successors. Until
-- a step refers to the blob, `is_used` is 0 and the upload stays in `uploads`, where it expires.
create table step_blobs (
  serial integer not null references tasks,
  sha256 text not null,
  size integer not null,
  upload text,
  is_used integer not null,
  primary key (serial, sha256)
) strict, without rowid;
create index step_blobs_by_upload on step_blobs (upload);
