# For pages that leave a command running, and continue in another terminal.

# leave_running URL ARGUMENTS...: starts `tessera ARGUMENTS`, and returns when the URL responds.
leave_running() {
    "$(type -P tessera)" "${@:2}" > ~/stdout 2> ~/stderr &
    until curl --silent --output /dev/null "$1"; do
        kill -0 $! || { cat ~/stderr; return 1; }
        sleep 0.1
    done
}

tessera() {
    case "$*" in
        serve)
            leave_running "127.0.0.1:$TESSERA_PORT/readyz" "$@"
            until grep http ~/stdout; do sleep 0.1; done
            ;;
        work*--processes*) leave_running "127.0.0.1:$TESSERA_METRICS_PORT/healthz" "$@" ;;
        *) command tessera "$@" ;;
    esac
}
trap 'kill $(jobs -p) 2> /dev/null || true; wait' EXIT
