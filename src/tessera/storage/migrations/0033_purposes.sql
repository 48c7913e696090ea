-- What a question is for, and what it is about, as JSON (see core/purposes.py). `closed_as` is 'answered' or 'withdrawn'
-- once a question that has a purpose is closed. Earlier releases leave these columns null (see storage/old_markers.py).
alter table questions add column purpose text collate "default";
alter table questions add column subject text collate "default";
alter table questions add column closed_as text collate "default";
alter table notes add column kind text collate "default";
alter table notes add column subject text collate "default";

-- These find the rows that an older export format cannot hold.
create index questions_declared on questions (queue) where coalesce(subject, closed_as) is not null;
create index notes_declared on notes (queue) where kind is not null;

-- Queries filter by this purpose, so it cannot be left to the decoder.
update questions set purpose = 'dependency' where answer_schema like '{"$comment":"blocked_dependency %';
update questions set purpose = 'general' where wait_key is not null;
