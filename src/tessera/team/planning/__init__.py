"""`tessera plan`: an agent studies the repository and writes a plan."""
