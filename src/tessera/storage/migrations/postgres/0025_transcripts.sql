-- What happened during each attempt at a task. A task's entries form one stream of bytes, in which an entry has `size`
-- bytes and ends at `position`; a gap is text that was omitted. `number` counts an attempt's entries from 1. `used` is
-- how much of the attempt's size limit this entry and all earlier ones have used.
create table transcripts (
  serial bigint not null,
  position bigint not null,
  size bigint not null,
  attempt bigint not null,
  number bigint not null,
  used bigint not null,
  at bigint not null,
  exit_code bigint,
  kind text collate "C" not null,
  label text collate "C" not null,
  text text collate "C" not null,
  primary key (serial, position)
);
