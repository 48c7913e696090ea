"""Tests for merging migrations into a schema file."""

import pytest

from generators.schemas import merge

FIRST = """\
-- About this migration; it's omitted.

-- Things.
create table things (
  a integer, -- the thing's number; unique
  primary key (a)
) strict;
create index old on things (a);
create table names (
  name text -- any text
) strict;
insert into names (name) values (';');
"""
SECOND = """\
-- Above.
alter table things add column b text; -- beside
alter table names add column c text;
drop index old;
create index new on things (b);
create table scratch (a integer);
create index scratch_by_a on scratch (a);
insert into scratch (a) select a from things;
drop table scratch;
update things set b = 'x';
update names set c = 'x'"""
MERGED = """\
-- Things.
create table things (
  a integer, -- the thing's number; unique
  -- Above.
  b text, -- beside
  primary key (a)
) strict;
create index new on things (b);

create table names (
  name text, -- any text
  c text
) strict;

insert into names (name) values (';');
update names set c = 'x';
"""


def test_the_schema_has_only_what_a_new_store_needs() -> None:
    assert merge([FIRST, SECOND]) == MERGED


def test_a_column_for_an_unknown_table_is_rejected() -> None:
    with pytest.raises(ValueError, match="cannot add a column to things"):
        merge([SECOND])
