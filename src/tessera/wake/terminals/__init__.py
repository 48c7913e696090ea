"""Type wake-up prompts into an agent's tmux pane or pseudo-terminal, when that is safe."""
