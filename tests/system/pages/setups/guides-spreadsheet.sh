# Stands in for `claude -p`. It fails unless it gets the queue's instructions.
mkdir ~/agent
export PATH=~/agent:$PATH
cat > ~/agent/claude <<'END'
#!/bin/sh
case $(cat) in
    *Peru*"three words"*) echo Lima ;;
    *planet*"three words"*) echo Jupiter ;;
    *Middlemarch*"three words"*) echo George Eliot ;;
    *) exit 1 ;;
esac
END
chmod +x ~/agent/claude
