# Type one wake into a tmux pane, and acknowledge it. Run by test_reasons.py.
git init -q api
gita add api
tessera wake serve > wake.log 2>&1 &
until tessera wake endpoints > /dev/null 2>&1; do sleep 0.2; done
tmux new-session -d -s agent "python3 -c 'while True: print(\"got:\", input(\"> \"))'"
tessera wake attach --repo api --pane "$(tmux display-message -p -t agent '#{pane_id}')" \
    --tmux-socket "$(tmux display-message -p -t agent '#{socket_path}')"
tessera wake send api -m "Task pr-7 is ready." --key pr-7 --wait written
tmux capture-pane -p -t agent        # got: [Tessera wake m_… from cli] …
tessera wake ack "$(tessera wake send api -m "Task pr-7 is ready." --key pr-7 | cut -d ' ' -f 1)"
tessera wake history                 # acknowledged
tessera wake doctor
