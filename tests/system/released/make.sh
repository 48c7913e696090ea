#!/usr/bin/env bash
# make.sh DIRECTORY: create fixtures for the tests of later versions, using the `tessera` on the PATH.
#
# DIRECTORY receives three stores, backups, an export, a wake store, a message catalog and a repository with a stopped
# team. answers/ records some queries with their output. Services that this script starts are stopped when it exits.
# The wake store records the path, so choose a DIRECTORY that exists on no other machine, and delete it afterwards.
#
# For NAME = tessera and workflows, copy NAME.db to an empty PostgreSQL database and dump it. Then pack DIRECTORY:
#
#     cp DIRECTORY/NAME.db copy.db && tessera migrate-store copy.db DSN
#     pg_dump --no-owner --no-privileges --inserts DSN | grep -v '^\\' > DIRECTORY/NAME.sql
#     tar --sort=name --owner=0 --group=0 --numeric-owner -C DIRECTORY -cJf tests/system/released/VERSION.tar.xz .
set -euo pipefail
agent=$(realpath "$(dirname "$0")/../../support/team/scripted_agent.py")
mkdir -p "$1/answers" && cd "$1" && here=$PWD
export XDG_STATE_HOME=$here/xdg-state
id() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1"; }
ask() { # ask NAME COMMAND...: record the command and its output
  tessera "${@:2}" --json | python3 -c 'import json, sys
json.dump({"command": sys.argv[1:], "answer": json.load(sys.stdin)}, sys.stdout, ensure_ascii=False)' "${@:2}" > "answers/$1.json"
}
lease() { tessera claim "$1" --worker "$2" --json > lease.json; task=$(id task_id < lease.json); token=$(id fencing_token < lease.json); }

# The main store: a task in each state, and one of every other kind of object.
export TESSERA_STORE=$here/tessera.db
tessera queues define builds --max-attempts 2 --backoff-base-seconds 0 --weight 3 --heartbeat-seconds 600 --lease-seconds 3600
tessera queues define paused && tessera queues pause paused
tessera enqueue builds compile '{"target": "docs", "text": "naïve 🙂", "number": 0.1}' --task-id done --priority 9 --label tenant=first
lease builds w1
tessera jobs register "$task" "$token" job-1 --model some-model
tessera submit "$task" "$token" '{"pages": 12}' --idempotency-key first > /dev/null
tessera enqueue builds ask '{}' --task-id parked --priority 8
lease builds w1
tessera park "$task" "$token" 'which licence?' --input-schema '{"type": "object", "required": ["licence"]}' > /dev/null
tessera enqueue builds fail '{}' --task-id dead --priority 7
for _ in 1 2; do
  lease builds w1
  tessera submit "$task" "$token" --failed --error 'compiler crashed' > /dev/null
done
tessera enqueue builds plan '{}' --task-id parent --priority 6
lease builds w1
tessera split "$task" "$token" '[{"brief": {"part": 1}, "task_id": "part-1"}, {"brief": {"part": 2}, "task_id": "part-2", "after": [0]}]' > /dev/null
tessera enqueue builds other '{}' --task-id cancelled && tessera cancel cancelled 'not needed' > /dev/null
tessera enqueue builds compile '{"target": "site"}' --task-id follows --depends-on done --depends-on part-1
tessera enqueue builds compile '{"target": "later"}' --task-id leased --priority 9
lease builds w2
tessera records put facts capital '{"of": "France", "is": "Lyon"}' > /dev/null
tessera records put facts capital '{"of": "France", "is": "Paris"}' --expected-version 1 > /dev/null
tessera feeds publish findings '{"file": "a.py", "line": 3}' > /dev/null
tessera reflex learn rotate-keys 'rotate the signing keys' '{"run": "make rotate"}' > /dev/null
tessera buckets define drafts > /dev/null
printf 'A plan.\nIt has two lines.\n' > plan.md
tessera objects put drafts plan.md plan.md > /dev/null
tessera lite workspace define ws_acme --name Acme > /dev/null
tessera keys issue --name build-team --queue builds --effect read --days 14 --json | id key_id > /dev/null
tessera verify > /dev/null
tessera backup backup.db > /dev/null
for one in done parked dead parent part-1 part-2 cancelled follows leased; do
  ask "task-$one" tasks show "$one"
done
ask results tasks results done
ask counts counts
ask queues queues list
ask records records history facts capital
ask feeds feeds poll findings
ask objects objects history drafts plan.md
ask reflex reflex match 'rotate the signing keys'
ask nouns nouns search plan
ask keys keys list
ask jobs jobs list
ask events events

# A second store with rules: a schedule, a limit, a unique task, a note, a removed task.
export TESSERA_STORE=$here/rules.db
tessera queues define builds && tessera queues define nightly
for one in removed newest; do
  tessera enqueue builds compile '{}' --task-id $one
  lease builds w1
  tessera submit "$task" "$token" '{"pages": 1}' --idempotency-key $one > /dev/null
done
tessera retention set tasks builds 0 --yes && tessera retention run
tessera retention root > root.txt
tessera schedules define news --cron '0 3 * * *' --timezone Europe/Berlin --queue nightly --kind read --brief '{}'
tessera limits define builds --resource 'account:*' --at-once 1
for one in first second; do
  tessera enqueue builds compile '{}' --task-id $one --unique-key $one --uses account:acme
done
tessera notes add 'naïve 🙂' --task first

# A third store with workflows, and its export.
export TESSERA_STORE=$here/workflows.db
put() { tessera enqueue "${queue:-flow}" "$1" '{}' --task-id "$@"; } # put ID OPTION...: enqueue a task whose kind is its id
take() { tessera claim "${queue:-flow}" --worker w1 --kind "$1" --json > lease.json; task=$(id task_id < lease.json); token=$(id fencing_token < lease.json); }
succeed() { take "$1" && tessera submit "$task" "$token" "$2" --idempotency-key "$1-key"; }
fail() { take "$1" && tessera submit "$task" "$token" --failed --error 'a bug'; }
for one in flow old hollow; do tessera queues define $one --max-attempts 1; done
tessera instructions set flow 'Be brief.' && tessera instructions set flow 'Add them up.' --kind sum
queue=old put removed && queue=old succeed removed 1
queue=hollow put emptied && queue=hollow succeed emptied 1
put left && put right && succeed left 1 && succeed right 2
put sum --depends-on left --depends-on right && fail sum
put parent && take parent
tessera split "$task" "$token" '[{"brief": {}, "kind": "a", "task_id": "a"}, {"brief": {}, "kind": "b", "task_id": "b"}]'
succeed a 1 && succeed b 2 && fail parent
for one in sum parent; do tessera requeue $one && fail $one; done # their successors are dead too
put total --depends-on left --depends-on right && fail total && tessera requeue total # its successor is ready
put retried --unique-key retried && take retried
tessera notes add 'Mind the gap.' --task retried
tessera heartbeat "$task" "$token" --checkpoint '{"page": 3}'
for one in 1 2 3 4 5 6 7 8 9; do
  tessera jobs register "$task" "$token" job-$one --model some-model
  tessera jobs update job-$one --status completed --cost-usd 0.25
  tessera records put facts fact-$one $one
done
tessera park "$task" "$token" 'How many?' && tessera resume retried 7
fail retried && tessera requeue retried
put wide --alone path:src --priority 1 && put narrow --alone path:src/api && put shared --uses account:acme
tessera enqueue flow picture "{\"blob\": \"$(printf 'A picture.' | tessera blobs put - --json | id sha256)\"}" --task-id picture
for one in 1 2; do tessera records put facts fact-1 "\"version $((one + 1))\"" --expected-version $one; done
tessera queues define tenants --turns-by tenant
queue=tenants put forgotten --label tenant=gone && queue=tenants succeed forgotten 1 && tessera tasks erase forgotten --yes
queue=tenants put kept --label tenant=stays
tessera queues define ordered --max-attempts 1 --heartbeat-seconds 600 --lease-seconds 3600
queue=ordered put base && queue=ordered put needing --depends-on base && queue=ordered put following --after base
queue=ordered fail base && tessera requeue base # `following` waits again
queue=ordered put holder --alone path:db && queue=ordered take holder && tessera cancel holder 'keeps its lock'
queue=ordered put locked-out --alone path:db
queue=ordered put unpriced --budget-usd 1 && queue=ordered take unpriced
tessera jobs register "$task" "$token" job-unpriced --model some-model
tessera jobs update job-unpriced --status completed --usage '{"input_tokens": 2500000}'
tessera release "$task" "$token"
python3 -c 'import tessera; tessera.open().announce_worker("w1", ["ordered"], 1, kinds=["base"])'
printf 'Customer,Prompt\nann,one\nbob,two\n' > sheet.csv && tessera queues define rows
tessera enqueue rows --file sheet.csv --column Prompt
lease rows w1 && tessera submit "$task" "$token" '"A wombat."'
tessera upgrade-store # builds the search index
tessera retention set tasks old 0 --yes && tessera retention set outputs hollow 0 --yes
tessera retention set records facts 0 --yes && tessera retention run
tessera verify
tessera backup workflows-backup.db
tessera export --blobs --output export.jsonl

# A team that was stopped with a task in each stage: landed, waiting to land, asking for permission, and interrupted.
unset TESSERA_STORE
mkdir -p bin sessions project && cd project
printf '#!/bin/sh\nexec python3 -S %s\n' "$agent" > ../bin/scripted-agent && chmod +x ../bin/scripted-agent
export PATH=$here/bin:$PATH SCRIPTED_SESSIONS=$here/sessions TESSERA_PORT=0 GIT_CONFIG_GLOBAL=/dev/null
git init --quiet --initial-branch=main --template=
git config user.name Tests && git config user.email tests@example.org
echo 'A project.' > README && git add README && git commit --quiet -m 'Begin'
tessera init --agent scripted-agent --count 1 --check 'test -e README' --no-sandbox
echo 'day_usd = 50.0' >> swarm.toml
echo '- > write landed.txt one' > tasks.md
tessera up tasks.md --drain
tessera queues pause tasks.landing
script() { tessera enqueue tasks code "{\"script\": \"$2\"}" --task-id "$1"; }
script finished '> write finished.txt two'
script asking '> run dd if=README of=allowed.txt'
script cut-off '> write before.txt three\n> think\n> write after.txt four'
tessera up &
trap 'tessera down' EXIT
until compgen -G "$XDG_STATE_HOME/tessera/repositories/*/worktrees/cut-off+1/before.txt"; do sleep 0.2; done
sleep 1
tessera down && wait
tessera tasks show asking --json | id wait_reason | grep -x input
trap - EXIT
cd "$here" && printf %s "$here" > folder.txt

# The wake store: a wake in each state, three detached endpoints and an attached one.
export TESSERA_WAKE_HOME=$here/run TESSERA_WAKE_STATE=$here/wake TESSERA_WAKE_GITA_DIR=$here/gita
mkdir -p gita repos/api/.git repos/web/.git
printf '%s\r\n' "$here/repos/api,api,," "$here/repos/web,web,," > gita/repos.csv
tessera wake serve > wake.log 2>&1 &
serve=$!
trap 'kill $serve' EXIT
until tessera wake endpoints > /dev/null 2>&1; do sleep 0.2; done
once=$(tessera wake attach --repo web --name once --file "$here/once.txt" --ack-mode injected)
tessera wake send web -m 'injected' --key injected --wait written
tessera wake detach "$once"
bad=$(tessera wake attach --repo web --name bad --command false --attempts 1)
tessera wake send web -m 'failed' --key failed --wait written || true
tessera wake detach "$bad"
tessera wake attach --repo api --name agent --file "$here/agent.txt" --ack-seconds 3600
tessera wake send api -m 'acknowledged: naïve 🙂' --key acknowledged --wait written
tessera wake ack "$(tessera wake send api -m 'acknowledged: naïve 🙂' --key acknowledged | cut -d ' ' -f 1)" --note read
tessera wake send api -m 'awaits' --key awaits --wait written
slow=$(tessera wake attach --repo web --name slow --command false --attempts 9)
tessera wake send web -m 'pending' --key pending
until tessera wake history | grep -q command_exit; do sleep 0.2; done
tessera wake detach "$slow"
until tessera wake history | grep -q endpoint_detached; do sleep 0.2; done
printf '[[rule]]\nname = "builds"\nqueue = "builds"\nwake = "api"\n' > rules.toml
tessera wake bridge --store tessera.db --rules rules.toml --once
printf '[[rule]]\nname = "events"\non = "enqueued"\nwake = "api"\n' > events.toml # only such rules keep a cursor
tessera wake bridge --store tessera.db --rules events.toml --once
for _ in 1 2; do # the second run also replays what the first added to the capture
  cp wake/capture.jsonl copy.jsonl
  tessera wake replay copy.jsonl 2> /dev/null || true
done
sleep 1
ask wakes wake history --oldest-first
ask endpoints wake endpoints --all
kill $serve && wait $serve || true
trap - EXIT

# The catalog: two agents, an archived message, a reply, a moved address and an interrupted send.
export TESSERA_CATALOG=$here/catalog
tessera message agents add dev3.builder && tessera message agents add dev4.reviewer
first=$(tessera message send dev4.reviewer --as dev3.builder --subject 'pull 7' --tags a,b -m 'naïve 🙂' --idempotency-key pull-7)
tessera message reply "$first" --as dev4.reviewer -m 'fine'
tessera message archive "$first" --as dev4.reviewer
tessera message agents move dev3.builder dev3.maker
tessera message send dev4.reviewer --as dev3.maker -m 'second'
ask sent-maker message sent dev3.maker --include-body
ask sent-reviewer message sent dev4.reviewer --include-body
ask inbox-reviewer message ls dev4.reviewer --include-body
ask archive-reviewer message ls dev4.reviewer --archive --include-body
ask agents message agents list
TESSERA_CRASH_AT=message.recipient tessera message send dev4.reviewer --as dev3.maker -m 'cut off' || true

rm -rf lease.json plan.md copy.jsonl agent.txt once.txt run wake.log gita repos bin
