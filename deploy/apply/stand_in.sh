#!/bin/sh
# Makes the unit of a retired server stand for this host's router: it starts no server, and is active once the router serves.
# So the applications' units keep their dependencies. An alias would restart them whenever the router restarts.
#   stand_in.sh UNIT
set -eu
umask 022

unit=$(systemctl show --value --property Id "$1")
original=$(systemctl show --value --property FragmentPath "$unit")
if [ ! -f "$original" ]; then
    echo "$unit is missing or masked: name the unit of the old server, and unmask it" >&2
    exit 1
fi

# The host's first router serves its applications. Only the further ones name their bus port.
conf=$(grep -ls '^router-local-' /etc/grapevine/router-*.conf | xargs -r grep -L '^cluster-port ' | head -n 1)
if [ -z "$conf" ]; then
    echo "no router serves the applications of this host: add it to app-hosts, and run grapevine apply" >&2
    exit 1
fi
router=$(basename "$conf" .conf | sed 's/^router-\(.*\)/grapevine-router@\1.service/')

# The name must outlive the server's package.
file=/etc/systemd/system/$unit
[ -e "$file" ] || install -m 644 "$original" "$file"

# systemd reads the overrides of a unit by their names' order, so this one also undoes the owner's.
own=$file.d/zz-grapevine
install -D -m 644 "$(dirname "$0")/await_router.sh" "$own.sh"
cat >"$own.new" <<UNIT
# Written by grapevine apply: the data has moved to a cluster. docs/operate/systemd.md describes the rollback.
[Unit]
Description=Grapevine router in the place of %N
After=$router

[Service]
# The unit stays active, however the old server or the wait ends.
Type=oneshot
RemainAfterExit=yes
ExecStart=
ExecStart=-+/usr/bin/timeout 60 bash /etc/systemd/system/%n.d/zz-grapevine.sh $router $conf
TimeoutStartSec=infinity
NotifyAccess=none
Restart=no
WatchdogSec=0

# The router's socket may be in there.
RuntimeDirectoryPreserve=yes

# A command such as redis-cli shutdown would reach the router.
ExecCondition=
ExecStartPre=
ExecStartPost=
ExecReload=
ExecStop=
ExecStopPost=

# These may go with the package.
EnvironmentFile=
WorkingDirectory=
PIDFile=
UNIT
mv "$own.new" "$own.conf"
systemctl daemon-reload
