"""Check, renew, release and expire leases."""
