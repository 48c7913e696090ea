-- Handover data: notes, questions and answers, progress and checkpoints, and queue instructions. A task's title is
-- stored with its brief.
alter table briefs add column title text;

create table notes (
  note integer primary key,
  note_id text not null unique,
  queue integer not null references queues,
  serial integer references tasks,
  worker text,
  key_id text,
  text text not null,
  created_at integer not null
) strict;
create index notes_of_task on notes (serial, note) where serial is not null;
create index notes_of_queue on notes (queue, note) where serial is null;

create table questions (
  question integer primary key,
  question_id text not null unique,
  serial integer not null references tasks,
  queue integer not null references queues,
  park integer,
  fencing_token integer not null,
  worker text,
  key_id text,
  text text not null,
  answer_schema text,
  asked_at integer not null,
  answer text,
  answered_by text,
  answer_key text,
  answered_at integer
) strict;
create index questions_of_task on questions (serial, question);
create index questions_open on questions (queue, question) where answered_at is null;

create table progress (
  serial integer primary key references tasks,
  fencing_token integer not null,
  line text,
  fraction real,
  told_at integer,
  checkpoint text,
  saved_at integer
) strict;

create table instructions (
  queue integer not null references queues,
  kind text not null,
  version integer not null,
  text text not null,
  key_id text,
  created_at integer not null,
  primary key (queue, kind, version)
) strict, without rowid;

create table instructions_shown (
  queue integer not null references queues,
  worker text not null,
  kind text not null,
  version integer not null,
  shown_at integer not null,
  primary key (queue, worker, kind)
) strict, without rowid;

-- Backfill the questions of currently parked tasks. Those of earlier parks were not stored.
insert into questions (question_id, serial, queue, park, fencing_token, key_id, text, answer_schema, asked_at)
  select 'q_' || t.serial || '.' || t.parks, t.serial, t.queue, t.parks, t.fencing_token, t.parked_by,
  coalesce(t.park_reason, ''), p.input_schema, t.updated_at
  from tasks t left join park_schemas p on p.serial = t.serial and p.park = t.parks
  where t.state = 2 and t.wait_reason = 2 order by t.serial;
