-- Apart from the payload, because the previous release rejects a field that it does not know.
alter table inbox add column layout text;
