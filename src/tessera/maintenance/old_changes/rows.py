"""The statements of this package return only the row types that all packages share."""
