#!/bin/bash
# Waits until a router takes the connections of its host's applications, unless it is stopped. stand_in.sh installs this.
#   await_router.sh UNIT CONF
set -eu
unit=$1
conf=$2

app_value() { tr -d '"' <"$(sed -n 's/^router-local-config //p' "$conf")" | sed -n "s/^$1 //p"; }
connects() { [ "${1:-0}" != 0 ] && (: <"/dev/tcp/${2:-127.0.0.1}/$1") 2>/dev/null; }

# Only the TLS port follows `bind`. An address that begins with `-` may be another host's.
tls_address() { app_value bind | tr ' ' '\n' | grep -m 1 '^[^-]' | tr -d '*'; }

# The router opens all of them at once.
serves() {
    if grep -q '^router-local-config ' "$conf"; then
        port=$(app_value port)
        connects "${port:-6379}" || connects "$(app_value tls-port)" "$(tls_address)" ||
            [ -S "$(app_value unixsocket)" ]
    else
        connects "$(sed -n 's/^router-local-port //p' "$conf")"
    fi
}

while systemctl is-active --quiet "$unit" && ! serves; do sleep 0.1; done
