-- What happened during each attempt at a task. A task's entries form one stream of bytes, in which an entry has `size`
-- bytes and ends at `position`; a gap is text that was omitted. `number` counts an attempt's entries from 1. `used` is
-- how much of the attempt's size limit this entry and all earlier ones have used.
create table transcripts (
  serial integer not null references tasks,
  position integer not null,
  size integer not null,
  attempt integer not null,
  number integer not null,
  used integer not null,
  at integer not null,
  exit_code integer,
  kind text not null,
  label text not null,
  text text not null,
  primary key (serial, position)
) strict;
