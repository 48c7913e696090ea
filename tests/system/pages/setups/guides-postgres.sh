# The reader's SQLite store and PostgreSQL server. The server stops when its input is closed.
tessera enqueue jobs "Summarise the Q2 report"
coproc env -u PYTHONPATH python -c '
import sys
from tessera.testing.postgres import Server

with Server() as server:
    print(server.folder, server.programs, sep="\n", flush=True)
    sys.stdin.read()
'
server_input=${COPROC[1]}
trap 'exec {server_input}>&-; wait' EXIT
unset "${!PG@}"
{ read -r PGHOST; read -r programs; } <&"${COPROC[0]}"
export PGHOST PGUSER=postgres PATH="$(dirname "$(type -P tessera)"):$programs:$PATH"
