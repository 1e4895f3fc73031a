#!/bin/sh
# The processes that this host has from the cluster of this directory.
#   installed.sh                  prints `unit NAME STATE` for each. STATE is `stopped`, or the digest that it has started with
#   installed.sh clear UNIT...    stops these for good, and deletes their data. The cluster's secrets go with the last one
#   installed.sh is-ours          fails unless the host has one of the cluster's gossip keys
set -eu

key_digests() { grep -s . /etc/grapevine/gossip.keys | while IFS= read -r key; do printf %s "$key" | sha256sum; done; }
if [ "${1:-}" = is-ours ]; then
    key_digests | grep -qxFf keys
    exit
fi

# Another cluster may have the host by now.
sh "$0" is-ours || exit 0

names() { grep -ls '^# Written by grapevine' /etc/grapevine/*.conf | sed -En 's|.*/((router-)?[0-9]+)\.conf|\1|p'; }
unit_of() { case $1 in router-*) echo "grapevine-router@${1#router-}.service" ;; *) echo "grapevine@$1.service" ;; esac }

for name in $(names); do
    unit=$(unit_of "$name")
    if [ $# = 0 ]; then
        pid=$(systemctl show --value --property MainPID "$unit")
        if started=$(tr '\0' '\n' 2>/dev/null <"/proc/$pid/environ"); then
            echo "unit $unit $(echo "$started" | sed -n 's/^GRAPEVINE_FILES=//p')"
        else
            echo "unit $unit stopped"
        fi
    elif echo " $* " | grep -qF " $unit "; then
        systemctl disable --quiet --now "$unit"
        # With its old state, it could not come back after the cluster has forgotten it. systemctl clean would need D-Bus.
        rm -rf "/var/lib/grapevine/$name" "/var/lib/private/grapevine/$name"
        case $name in router-*) ;; *) names | grep -vxF "$name" | grep -qv router || rm -f /etc/grapevine/environment ;; esac
        rm -f "/etc/grapevine/$name.digest" "/etc/grapevine/$name.conf"
    fi
done

if [ $# != 0 ] && [ -z "$(names)" ]; then
    cd /etc/grapevine
    if cmp -s node.crt .node.crt; then rm -f node.crt node.key; fi
    if cmp -s ca.crt .ca.crt; then rm ca.crt; fi
    rm -f .node.crt .ca.crt app.conf app.key app.pem app-ca.pem gossip.keys
fi
