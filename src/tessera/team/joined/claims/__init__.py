"""Add what a joined agent should know to the tasks that it claims."""
