-- 1 once the row has its search entries. Every version's writes leave it 0.
alter table results add column is_indexed smallint not null default 0;
-- 1 once the row has its search entries.
alter table notes add column is_indexed smallint not null default 0;
-- 1 once the row has its search entries.
alter table feed_items add column is_indexed smallint not null default 0;

-- The search entries of results (kind 0: `position` is the task's serial), notes (1: their number) and feed items
-- (2: their cursor). `owner` is the queue or feed. A long text has several parts. `is_own` marks Tessera's own tasks,
-- and `is_private` the input of a workspace's task. Triggers remove the entries, whichever version removes the text.
create table search_entries (
  entry integer primary key,
  kind integer not null,
  position integer not null,
  owner integer not null,
  part integer not null,
  size integer not null,
  is_own integer not null,
  is_private integer not null,
  unique (kind, position, owner, part)
) strict;

-- The contentless full-text index of `search_entries`.
create virtual table search_words using fts5 (title, text, content = '', contentless_delete = 1,
  tokenize = "unicode61 remove_diacritics 2 categories 'L* N* Co Mn Mc'");
insert into search_words (search_words, rank) values ('rank', 'bm25(3.0, 1.0)');

create trigger search_entry_deleted after delete on search_entries begin
  delete from search_words where rowid = old.entry;
end;
create trigger result_deleted after delete on results when old.is_indexed begin
  delete from search_entries where kind = 0 and position = old.serial;
end;
create trigger result_emptied after update of output on results when old.is_indexed begin
  delete from search_entries where kind = 0 and position = old.serial;
  update results set is_indexed = 0 where result = old.result;
end;
create trigger note_deleted after delete on notes when old.is_indexed begin
  delete from search_entries where kind = 1 and position = old.note;
end;
create trigger note_moved after update of queue on notes when old.is_indexed begin
  update search_entries set owner = new.queue where kind = 1 and position = old.note;
end;
create trigger feed_item_deleted after delete on feed_items when old.is_indexed begin
  delete from search_entries where kind = 2 and position = old.cursor and owner = old.feed;
end;

create index results_unindexed on results (serial) where is_indexed = 0 and ok = 1;
create index notes_unindexed on notes (note) where is_indexed = 0;
create index feed_items_unindexed on feed_items (feed, cursor) where is_indexed = 0;
