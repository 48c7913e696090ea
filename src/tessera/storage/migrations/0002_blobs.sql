-- Blobs in chunks, buckets, objects with every version.
alter table blobs add column upload text;

-- Uploads in progress: the data staged so far, and when cleanup may remove it.
create table uploads (
  upload text primary key,
  chunks integer not null,
  size integer not null,
  expires_at integer not null
) strict;
create index uploads_expiring on uploads (expires_at);

-- The content of uploads, published or not, in chunks.
create table chunks (
  upload text not null,
  chunk integer not null,
  bytes blob not null,
  primary key (upload, chunk)
) strict;

-- `objects` and `bytes` total the latest versions, and are updated in the same transaction as those.
create table buckets (
  bucket integer primary key,
  name text not null unique,
  description text,
  objects integer not null default 0,
  bytes integer not null default 0,
  created_at integer
) strict;

-- All versions of all objects. `object_heads` points to the latest.
create table objects (
  bucket integer not null references buckets,
  key text not null,
  version integer not null,
  sha256 text not null references blobs,
  size integer not null,
  content_type text not null,
  created_at integer not null,
  primary key (bucket, key, version)
) strict, without rowid;

create table object_heads (
  bucket integer not null references buckets,
  key text not null,
  version integer not null,
  primary key (bucket, key)
) strict, without rowid;

-- The built-in buckets. They have no creation time of their own.
insert into buckets (name, description) values
  ('nouns', 'What there is: facts, documents, summaries'),
  ('verbs', 'What can be done: scripts, prompts, procedures'),
  ('kits', 'What belongs together: tools and templates'),
  ('cases', 'What happened: examples and their outcomes'),
  ('provisions', 'What work starts from: inputs and settings'),
  ('traces', 'What work leaves behind: logs and transcripts');
