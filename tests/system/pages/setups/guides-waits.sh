# Acts as the reader's second terminal, which answers once the program has asked.
python() {
    command python -u "$@" 2>&1 | while IFS= read -r line; do
        echo "$line"
        if [[ $line == *"is waiting for an answer"* ]]; then
            tessera answer report-1 yes < /dev/null &> /dev/null
        fi
    done
}
