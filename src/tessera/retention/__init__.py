"""Data retention: retention periods, removal of expired data, and proofs of removed tasks' receipts."""
