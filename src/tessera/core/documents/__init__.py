"""Read, write and edit JSON, TOML and CSV documents."""
