#!/bin/sh
# The image's entry point, and under the names redis-server and valkey-server a stand-in for those programs.
# Arguments that begin with an option or a .conf file are the server's, as in the images of Redis and Valkey.
# As in Valkey's, the server also gets the words of VALKEY_EXTRA_FLAGS.
# shellcheck disable=SC2086
set -f # a password may contain a *
flags=${VALKEY_EXTRA_FLAGS:-}

# `grapevine up` takes `--save 60 1` as `--set 'save=60 1'`.
exec_with_settings() {
    name=
    for word in $flags --; do
        case $word in
        --*)
            [ -z "$name" ] || set -- "$@" --set "$name=${value# }"
            name=${word#--}
            value=
            ;;
        '""' | "''") ;;
        *)
            [ -n "$name" ] || {
                echo "grapevine: VALKEY_EXTRA_FLAGS must begin with an option, such as --maxmemory" >&2
                exit 2
            }
            value="$value $word"
            ;;
        esac
    done
    exec "$@"
}

case ${0##*/}:${1:-} in
redis-server:* | valkey-server:* | *:-* | *.conf) exec grapevine node --defaults=redis-image "$@" $flags ;;
esac
[ -n "$flags" ] || exec "$@"

# The image's own command stands for that of Valkey's image.
[ "$*" != "grapevine node --port 6379 --bind 0.0.0.0 --dir /data" ] || exec "$@" --defaults=redis-image $flags
case "${1##*/} ${2:-}" in
"grapevine node" | "grapevine router" | "grapevine up") exec_with_settings "$@" ;;
esac
exec "$@"
