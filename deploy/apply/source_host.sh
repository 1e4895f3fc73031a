#!/bin/sh
# Runs source_host.py with the installation of this host's routers.
set -eu
grapevine=$(sed -n 's/^ExecStart=\(.*\) router .*/\1/p' /etc/systemd/system/grapevine-router@.service)
exec "$grapevine" -m deploy.apply.source_host
