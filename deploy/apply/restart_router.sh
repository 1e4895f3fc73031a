#!/bin/sh
# Restarts a router, if it runs. The applications on its host do not wait for the start of Python, because the next process
# has always loaded, and waits for the router's directory (--standby), before the present one stops:
#   the old process -> one of a temporary copy of the unit -> the unit's new process
# All three are the same member, with the same ports.
#   restart_router.sh UNIT
set -eu
unit=$1
instance=${unit#*@}
standby=grapevine-standby@$instance
standby_file=/run/systemd/system/$standby

pid_of() { systemctl show --value --property MainPID "$1"; }

await_loaded() {
    pid=$(pid_of "$1")
    until grep -q " FLOCK .* WRITE $pid " /proc/locks; do
        if [ ! -d "/proc/$pid" ]; then
            echo "$unit does not start: $(journalctl --output cat --lines 5 --unit "$1")" >&2
            exit 1
        fi
        sleep 0.1
    done
}

stop_standby() { [ "$(pid_of "$standby")" = 0 ] || systemctl stop "$standby"; }

[ "$(pid_of "$unit")" != 0 ] || exit 0
grep -q '^router-local-' "/etc/grapevine/router-${instance%.service}.conf" || exec systemctl restart "$unit"

stop_standby
trap stop_standby EXIT

# The name of a dynamic user would follow from the unit's. The time limit ends the copy if this script is killed.
cat >"$standby_file" <<UNIT
$(systemctl cat "$unit")

[Unit]
Description=Stand-in for Grapevine router %i
CollectMode=inactive-or-failed

[Service]
$(systemctl show --property User --property Group "$unit")
Restart=no
RuntimeMaxSec=5min
ExecStopPost=+rm -f $standby_file
UNIT

systemctl start "$standby"
await_loaded "$standby"
systemctl restart "$unit"
await_loaded "$unit"
