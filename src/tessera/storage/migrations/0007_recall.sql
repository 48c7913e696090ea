-- The documents for search_nouns: the latest version of every record (in_bucket 0) and object (1), with its title and
-- its searchable text.
create table nouns (
  noun integer primary key,
  in_bucket integer not null,
  place text not null,
  key text not null,
  version integer not null,
  size integer not null,
  sha256 text not null,
  title text not null,
  text text not null,
  unique (in_bucket, place, key)
) strict;

-- The texts for match_reflex: a reflex's trigger (warns 0), or a tombstone's kind, error and brief (1).
create table reflexes (
  noun integer primary key references nouns,
  warns integer not null,
  text text not null
) strict;
create index reflexes_by_text on reflexes (text) where warns = 0;

-- Contentless full-text indexes of nouns and reflexes. Combining marks count as letters, since many scripts use them
-- for vowels.
create virtual table nouns_words using fts5 (title, text, content = '', contentless_delete = 1,
  tokenize = "unicode61 remove_diacritics 2 categories 'L* N* Co Mn Mc'");
insert into nouns_words (nouns_words, rank) values ('rank', 'bm25(4.0, 1.0)');
create virtual table reflexes_words using fts5 (step, dead_end, content = '', contentless_delete = 1,
  tokenize = "unicode61 remove_diacritics 2 categories 'L* N* Co Mn Mc'");
create virtual table reflexes_parts using fts5 (step, dead_end, content = '', contentless_delete = 1,
  tokenize = 'trigram');

-- The reaper indexes existing data one page at a time, from this position.
insert into meta (name, value) select 'catch_up', '[0,"",""]'
where exists (select 1 from record_heads) or exists (select 1 from object_heads);
