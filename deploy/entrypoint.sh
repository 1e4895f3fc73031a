#!/bin/sh
# The image's entry point, and under the names redis-server and valkey-server a stand-in for those programs.
# Arguments that begin with an option or a .conf file are the server's, as in the images of Redis and Valkey.
# As in Valkey's, the server also gets the words of VALKEY_EXTRA_FLAGS.
# shellcheck disable=SC2086
set -f # a password may contain a *
flags=${VALKEY_EXTRA_FLAGS:-}

refuse() {
    echo "grapevine: VALKEY_EXTRA_FLAGS $1" >&2
    exit 2
}

# `grapevine up` takes `--save 60 1` as `--set 'save=60 1'`.
exec_with_settings() {
    name=
    for word in $flags --; do
        case $word in
        --*=*) refuse "takes a space after ${word%%=*}, not an equals sign" ;;
        --*)
            if [ -n "$name" ]; then
                finish_value "$@"
                set -- "$@" --set "$name=$value"
            fi
            name=${word#--}
            value=
            ;;
        *)
            [ -n "$name" ] || refuse "must begin with an option, such as --maxmemory"
            value=${value:+$value }$word
            ;;
        esac
    done
    exec "$@"
}

# Some options add to the earlier ones of their name, whereas the last --set wins.
finish_value() {
    case $name=$value in
    save= | "$name=\"\"" | "$name=''") value= ;;
    "$name=") refuse "has no value for --$name" ;;
    save=* | rename-command=* | client-output-buffer-limit=*)
        earlier=
        for setting; do
            case $setting in "$name="*) earlier=${setting#*=} ;; esac
        done
        value=${earlier:+$earlier }$value
        ;;
    esac
}

case ${0##*/}:${1:-} in
redis-server:* | valkey-server:* | *:-* | *.conf) exec grapevine node --defaults=redis-image "$@" $flags ;;
esac
[ -n "$flags" ] || exec "$@"

# A program such as tini may come first.
program=
for argument; do
    case "$program $argument" in
    "grapevine node" | "grapevine router" | "grapevine up") exec_with_settings "$@" ;;
    *VALKEY_EXTRA_FLAGS* | *entrypoint.sh*) break ;;
    *"grapevine node"* | *"grapevine router"* | *"grapevine up"*)
        refuse "does not reach a command in a shell: write entrypoint.sh before grapevine there"
        ;;
    esac
    program=${argument##*/}
done
exec "$@"
