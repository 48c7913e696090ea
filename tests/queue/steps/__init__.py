"""Tests of durable steps in the store."""
