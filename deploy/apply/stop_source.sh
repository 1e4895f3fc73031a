#!/bin/sh
# Stops the server with this process id for good, if it is a systemd service, and prints `stopped UNIT`.
# It leaves alone a service that has other work too, such as that of cron or of a container engine.
#   stop_source.sh PID
set -eu

grep -qsE 'redis|valkey|grapevine' "/proc/$1/cmdline" || exit 0
unit=$(sed -En 's#^(0:|[0-9]+:name=systemd):.*/system\.slice/(.*/)?([^/]+\.service)$#\3#p' "/proc/$1/cgroup" | tail -n 1)
[ -n "$unit" ] || exit 0
main=$(systemctl show --value --property MainPID "$unit")
case $unit in
    redis* | valkey* | grapevine-drop-in*) ;;
    *) [ "$main" = "$1" ] || exit 0 ;;
esac

# It gets as long as systemd gives a service by default. The cluster has its data.
end() {
    kill "$1" 2>/dev/null || return 0
    timeout 90 tail --pid "$1" --sleep-interval 0.1 --follow /dev/null || systemctl kill --signal KILL "$unit"
}

# `systemctl stop` would stop the applications that require the unit. This way it stays active without a process.
sh stand_in.sh "$unit"
[ "$main" = 0 ] || end "$main"
end "$1"

# Writers have waited until now. After a power failure, the old server must not come back.
sync --file-system /etc/systemd/system
echo "stopped $unit"
