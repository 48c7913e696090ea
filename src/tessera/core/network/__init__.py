"""HTTP conventions that clients and servers share."""
