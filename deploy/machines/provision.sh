#!/bin/sh
# Installs the files of this directory, which grapevine setup wrote for one machine, and starts its processes.
# Run it as root. It restarts nothing: grapevine restart does that, one process at a time. The exception is a router that
# begins or ceases to share its ports, or to serve its host's applications, because its addresses change.
# PYTHON names the interpreter for the wheel (default: python3.15, or else python3).
set -eu
cd "$(dirname "$0")"
umask 022

say() { printf 'grapevine: %s\n' "$*"; }
fail() {
    say "$@" >&2
    exit 1
}

python=${PYTHON:-$(command -v python3.15 || echo python3)}
address=$(cat address)
[ "$(id -u)" = 0 ] || fail "run $0 as root"
[ -d /run/systemd/system ] || fail "this machine does not run systemd"
"$python" -c 'import socket, sys; socket.socket(socket.getaddrinfo(sys.argv[1], 0)[0][0]).bind((sys.argv[1], 0))' \
    "$address" 2>/dev/null || fail "these files are for $address: this machine does not have that address, or has no $python"

# Each wheel gets its own environment. A running process imports modules late, and must find its own version.
wheel=$(cat wheel)
if [ -n "$wheel" ]; then
    [ -L /opt/grapevine ] || [ ! -e /opt/grapevine ] ||
        fail "/opt/grapevine must become a link: stop the processes that use it, and move it away"
    version=${wheel#grapevine_cache-}
    home=/opt/grapevine-${version%%-*}-$(sha256sum "$wheel" | cut -c1-8)
    if [ ! -e "$home/installed" ]; then
        "$python" -c 'import sys; sys.exit(sys.version_info < (3, 15))' ||
            fail "$("$python" --version) is too old: install Python 3.15 (docs/start/install.md, 'Python for a service')"
        case $(realpath "$(command -v "$python")") in
            /home/* | /root/*) fail "the units cannot see $python in a home directory (docs/start/install.md, 'Python for a service')" ;;
        esac
        "$python" -m venv --clear "$home" || fail "cannot create $home: the venv module of $python does not work"
        "$home/bin/pip" install --quiet --disable-pip-version-check "./${wheel}[s3]" ||
            fail "cannot install $wheel with $("$python" --version): the wheel must be built for that version, and pip needs its index"
        touch "$home/installed"
    fi
    ln -sfn "$home" /opt/grapevine.new
    mv -T /opt/grapevine.new /opt/grapevine
fi
[ -x /opt/grapevine/bin/grapevine ] || fail "/opt/grapevine/bin/grapevine is missing: run grapevine setup with --wheel FILE"

# The units run as dynamic users, who read the password and the keys through this group.
getent group grapevine-keys >/dev/null || groupadd --system grapevine-keys
install -d /etc/grapevine

# Whether somebody else has put this certificate on the machine. Before 0.9, this script kept no copy to compare with.
is_foreign() {
    installed=/etc/grapevine/$1
    [ -s "$installed" ] && ! cmp -s "$installed" "etc/$1" || return 1
    if [ -e "/etc/grapevine/.$1" ]; then
        ! cmp -s "$installed" "/etc/grapevine/.$1"
    else
        [ "$(grep -c BEGIN "$installed")" != 1 ] || ! grep -v -e ----- "$installed" | base64 -di | grep -aq "$2"
    fi
}
kept=
if is_foreign node.crt 'Grapevine node'; then kept=' node.crt node.key'; fi
if is_foreign ca.crt Grapevine; then kept="$kept ca.crt"; fi
[ -z "$kept" ] || say "kept your own certificate files in /etc/grapevine:$kept. Delete them to get those of grapevine setup"

own_port() { [ ! -e "$1" ] || sed -n 's/^router-own-port //p' "$1"; }
app_lines() { ! grep -q '^router-local-config ' "$1" || tr -d '"' <"${1%/*}/app.conf"; }
addresses() { sed -En '/^router-(own|local)-port /p' "$1" && app_lines "$1"; }
router_unit() { basename "$1" .conf | sed 's/^router-\(.*\)/grapevine-router@\1.service/'; }

# What the routers need beyond their unit, to listen where the applications expect them.
first_router=etc/router-$(sed -n '1s/.*@\(.*\)\.service/\1/p' units).conf
rights_file=/etc/systemd/system/grapevine-router@.service.d/applications.conf
app_value() { app_lines "$first_router" | sed -n "s/^$1 //p"; }
port_rights() {
    if { cat "$first_router" && app_lines "$first_router"; } | awk '$1 ~ /(^|-)port$/ && $2 > 0 && $2 < 1024' | grep -q .; then
        printf '%s=CAP_NET_BIND_SERVICE\n' CapabilityBoundingSet AmbientCapabilities
    fi
}
# Only the socket's owner can replace it, and give it the same group. Its directory may not survive a reboot.
socket_rights() {
    path=$(app_value unixsocket)
    [ -n "$path" ] || return 0
    folder=$(dirname "$path")
    if grep -qsxF "# The owner of $path" "$rights_file"; then
        sed -n '/^# The owner of /,/^ExecStartPre=/p' "$rights_file"
    else
        [ -d "$folder" ] || fail "$folder is missing: create it for the user and the group that shall own $path"
        if [ -S "$path" ]; then model=$path; else model=$folder; fi
        user=$(stat -L -c %U "$model")
        [ -z "$(find -H "$folder" -maxdepth 0 -perm -002)" ] || [ "${SOCKET_OWNER:-}" = "$user" ] ||
            fail "anybody can create $path, and the routers would run as $user. If that is right, run this with SOCKET_OWNER=$user"
        printf '# The owner of %s\nDynamicUser=no\n' "$path"
        stat -L --printf 'User=%u\nGroup=%g\n' "$model"
        echo "ExecStartPre=+/bin/sh -c '[ -d $folder ] || install -d $(stat -L -c '-o %u -g %g -m %a' "$folder") $folder'"
    fi
    # The mask is for the socket. Only a dynamic user's state is hidden in /var/lib/private.
    printf 'ReadWritePaths=-%s\nUMask=0007\nStateDirectoryMode=0700\n' "$folder"
    case $(realpath -m "$folder")/ in
        /tmp/* | /var/tmp/*) echo PrivateTmp=no ;;
        /home/* | /root/* | /run/user/*) echo ProtectHome=read-only ;;
    esac
    app_value unixsocketgroup | sed -n 's/^./SupplementaryGroups=&/p'
}
rights=$(port_rights && socket_rights)
owner=$(echo "$rights" | sed -n 's/^User=//p')
[ -z "$owner" ] ||
    say "for $(app_value unixsocket), the routers run as the user $(id -nu "$owner" 2>/dev/null || echo "$owner"), who can read the cluster's secrets"

changed=
for file in /etc/grapevine/router-*.conf; do
    [ -e "$file" ] || continue
    unit=$(router_unit "$file")
    if grep -qxF "$unit" units; then
        [ "$(addresses "$file")" = "$(addresses "etc/${file##*/}")" ] || changed="$changed $unit"
    elif grep -q '^# Written by grapevine setup' "$file" && grep -q '^cluster-port ' "$file"; then
        # A further router that is no longer wanted. With its old state, it could not come back after the cluster has forgotten it.
        systemctl disable --quiet --now "$unit"
        state=grapevine/$(basename "$file" .conf)
        rm -rf "/var/lib/${state:?}" "/var/lib/private/${state:?}" # systemctl clean would need D-Bus
        rm "$file"
    fi
done
grep -qs '^router-local-config ' "$first_router" || for name in app.conf app.key app.pem app-ca.pem; do
    if cmp -s "etc/$name" "/etc/grapevine/$name"; then rm "/etc/grapevine/$name"; fi
    rm -f "etc/$name"
done
for file in etc/*; do
    case "$kept " in *" ${file#etc/} "*) continue ;; esac
    # Copying over an earlier setup leaves the files of its further routers here.
    case $file in etc/router-*.conf) grep -qxF "$(router_unit "$file")" units || continue ;; esac
    install -m 640 -g grapevine-keys "$file" /etc/grapevine/.new
    mv /etc/grapevine/.new "/etc/grapevine/${file#etc/}"
    case $file in *.crt) install -m 600 "$file" "/etc/grapevine/.${file#etc/}" ;; esac
done
for template in *@.service; do
    install -m 644 "$template" /etc/systemd/system/
    install -d "/etc/systemd/system/$template.d"
    printf '[Service]\nSupplementaryGroups=grapevine-keys\n' >"/etc/systemd/system/$template.d/keys.conf"
done
if [ -n "$rights" ]; then printf '[Service]\n%s\n' "$rights" >"$rights_file"; else rm -f "$rights_file"; fi
systemctl daemon-reload
for unit in $changed; do systemctl try-restart "$unit"; done
xargs systemctl enable --quiet --now <units || fail "the units do not start: see journalctl -u 'grapevine*'"

# A process answers a TLS handshake once it has looked for its cluster. Nothing is sent, so any certificate will do.
answers() {
    "$python" - "$address" "$1" <<'PYTHON'
import socket, ssl, sys, time

context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
deadline = time.monotonic() + 120
while time.monotonic() < deadline:
    try:
        context.wrap_socket(socket.create_connection(sys.argv[1:], 5)).close()
        sys.exit(0)
    except OSError:
        time.sleep(0.2)
sys.exit(1)
PYTHON
}
while read -r unit; do
    port=${unit#*@}
    port=${port%.service}
    case $unit in grapevine-router@*) own=$(own_port "etc/router-$port.conf") ;; *) own= ;; esac
    answers "${own:-$port}" || fail "$unit does not start: $(journalctl --output cat --lines 5 --unit "$unit")"
done <units
say "$address runs $(xargs <units)"
