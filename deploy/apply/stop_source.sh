#!/bin/sh
# Stops the systemd service of the server with this process id, for good, and prints `stopped UNIT`.
# It leaves alone a service that has other work too, such as that of cron or of a container engine.
#   stop_source.sh PID
set -eu

grep -qsE 'redis|valkey|grapevine' "/proc/$1/cmdline" || exit 0
unit=$(sed -En 's#^(0:|[0-9]+:name=systemd):.*/system\.slice/(.*/)?([^/]+\.service)$#\3#p' "/proc/$1/cgroup" | tail -n 1)
case $unit in
    '') exit 0 ;;
    redis* | valkey* | grapevine-drop-in*) ;;
    *) [ "$(systemctl show --value --property MainPID "$unit")" = "$1" ] || exit 0 ;;
esac

# Writers wait until the port is free, and disabling takes a while.
systemctl stop --no-block "$unit"
systemctl disable --quiet --now "$unit"
echo "stopped $unit"
