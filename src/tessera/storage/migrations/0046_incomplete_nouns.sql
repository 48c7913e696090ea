-- The search entries that maintenance has to index again. The text of a complete entry ends with a line break.
create index nouns_incomplete on nouns (noun) where substr(text, length(text)) <> char(10);
