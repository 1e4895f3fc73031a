#!/bin/sh
# The processes that this host has from the cluster of this directory.
#   installed.sh                  prints `unit NAME STATE` for each. STATE is the digest that it has started with,
#                                 `stopped`, or `down` if it has run and would not start at the next boot.
#                                 Then `line LINE` for those of a router's file
#   installed.sh clear UNIT...    stops these for good, and deletes their data. The cluster's secrets go with the last one
#   installed.sh stop UNIT...     stops these, also for the next boot. It fails if one has not ended in order
#   installed.sh start UNIT...    undoes that
#   installed.sh prune            deletes the installations that nothing uses
#   installed.sh remove           deletes all processes without a last save, and then their unit files and installations
#   installed.sh is-ours          fails unless the host has one of the cluster's gossip keys
set -eu

key_digests() { grep -s . /etc/grapevine/gossip.keys | while IFS= read -r key; do printf %s "$key" | sha256sum; done; }
if [ "${1:-}" = is-ours ]; then
    key_digests | grep -qxFf keys
    exit
fi

names() { grep -ls '^# Written by grapevine' /etc/grapevine/*.conf | sed -En 's|.*/((router-)?[0-9]+)\.conf|\1|p'; }
unit_of() { case $1 in router-*) echo "grapevine-router@${1#router-}.service" ;; *) echo "grapevine@$1.service" ;; esac }

# Only provision.sh writes these marks. The owner's installation may have such a name, as with a date at its end.
# A process imports modules late, and the owner's own units may name an installation too.
prune() {
    for home in /opt/grapevine-[0-9]*-????????; do
        [ -e "$home/installed" ] || [ -e "$home/unfinished" ] || continue
        [ "$(readlink /opt/grapevine)" != "$home" ] || continue
        ! echo "$home/" | grep -qsrFf - /etc/systemd/system /proc/[0-9]*/cmdline /proc/[0-9]*/maps || continue
        [ ! -e "$home/installed" ] || mv "$home/installed" "$home/unfinished"
        find "$home" -mindepth 1 -maxdepth 1 ! -name unfinished -exec rm -rf {} +
        rm -rf "$home"
    done
}

remove() {
    for name in $(names); do
        systemctl stop --no-block "$(unit_of "$name")"
        systemctl kill --signal KILL "$(unit_of "$name")" 2>/dev/null || : # it does not run
        sh "$0" clear "$(unit_of "$name")"
    done
    sh "$0" clear # a host gets its secrets before its first process

    # The owner may run other servers from the same unit files.
    if ! find /etc/systemd/system -name 'grapevine@?*.service' -o -name 'grapevine-router@?*.service' | grep -q . &&
        ! ls /etc/grapevine/*.conf >/dev/null 2>&1; then
        cd /etc/systemd/system
        rm -f grapevine@.service grapevine-router@.service grapevine@.service.d/keys.conf
        rm -f grapevine-router@.service.d/keys.conf grapevine-router@.service.d/applications.conf
        systemctl daemon-reload
    fi
    case $(readlink /opt/grapevine) in
        /opt/grapevine-[0-9]*-????????)
            [ ! -e /opt/grapevine/installed ] || grep -qsrF /opt/grapevine/ /etc/systemd/system || rm /opt/grapevine
            ;;
    esac
    prune
    for folder in /etc/systemd/system/grapevine*@.service.d /etc/grapevine /var/lib/grapevine /var/lib/private/grapevine; do
        [ ! -d "$folder" ] || rmdir --ignore-fail-on-non-empty "$folder"
    done
}

# Another cluster may have the host by now. An interrupted removal may have deleted the key.
sh "$0" is-ours || { [ "${1:-}" = remove ] && [ -z "$(names)" ]; } || exit 0

case ${1:-} in
    prune | remove)
        "$1"
        exit
        ;;
    start)
        shift
        exec systemctl enable --quiet --now "$@"
        ;;
    stop)
        shift
        running=$(for unit; do [ "$(systemctl show --value --property MainPID "$unit")" = 0 ] || echo "$unit"; done)
        systemctl disable --quiet --now "$@"
        for unit in $running; do
            [ "$(systemctl show --value --property Result "$unit")" = success ] ||
                { echo "$unit has not ended in order: see journalctl -u $unit" >&2 && exit 1; }
        done
        exit
        ;;
esac

for name in $(names); do
    unit=$(unit_of "$name")
    if [ $# = 0 ]; then
        pid=$(systemctl show --value --property MainPID "$unit")
        if started=$(tr '\0' '\n' 2>/dev/null <"/proc/$pid/environ"); then
            echo "unit $unit $(echo "$started" | sed -n 's/^GRAPEVINE_FILES=//p')"
        elif [ -d "/var/lib/grapevine/$name" ] && [ ! -e "/etc/systemd/system/multi-user.target.wants/$unit" ]; then
            echo "unit $unit down"
        else
            echo "unit $unit stopped"
        fi
    elif echo " $* " | grep -qF " $unit "; then
        systemctl disable --quiet --now "$unit"
        # With its old state, it could not come back after the cluster has forgotten it. systemctl clean would need D-Bus.
        rm -rf "/var/lib/grapevine/$name" "/var/lib/private/grapevine/$name"
        case $name in router-*) ;; *) names | grep -vxF "$name" | grep -qv router || rm -f /etc/grapevine/environment ;; esac
        # On another host, app.conf may be the file of the owner's unit grapevine@app.
        [ "$(grep -ls '^router-local-config ' /etc/grapevine/*.conf)" != "/etc/grapevine/$name.conf" ] ||
            (cd /etc/grapevine && rm -f app.conf app.key app.pem app-ca.pem)
        rm -f "/etc/grapevine/$name.digest" "/etc/grapevine/$name.conf"
    fi
done

if [ $# = 0 ]; then
    for name in $(names | grep -m 1 router); do sed '/^masterauth /d; s/^/line /' "/etc/grapevine/$name.conf"; done
fi

if [ $# != 0 ] && [ -z "$(names)" ]; then
    cd /etc/grapevine
    if cmp -s node.crt .node.crt; then rm -f node.crt node.key; fi
    if cmp -s ca.crt .ca.crt; then rm ca.crt; fi
    rm -f .node.crt .ca.crt gossip.keys
fi
