"""Tests of transcripts in the store."""
