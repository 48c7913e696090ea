"""Record what agents, setup commands, hooks and checks do, without secrets, in a task's transcript."""
