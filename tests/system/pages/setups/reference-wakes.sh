# Leave the developer's own agents and repositories alone.
export TESSERA_WAKE_FIND=none GITA_PROJECT_HOME=~/.config
unset TMUX TMUX_PANE
