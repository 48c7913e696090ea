-- Lets `verify` find the blob of each upload that has chunks.
create index blobs_by_upload on blobs (upload);
