"""Try the setup, the hooks and the check before an agent is paid, and explain a failure."""
