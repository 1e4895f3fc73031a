#!/bin/sh
# Installs the files of this directory (host_files.py) on their host, and starts its processes. It restarts nothing, except a
# router that begins or ceases to share its ports or to serve its host's applications, because its addresses change.
#   provision.sh check      changes nothing, and gets no secret. It fails if `install` would refuse,
#                           and prints `differs WHAT` for what that would change
#   provision.sh install
# Lines that begin with `note` are for the user. PYTHON names the interpreter for the wheel.
set -eu
umask 022
mode=$1

fail() {
    echo "$*" >&2
    exit 1
}

# The manual puts Python there, and the path of sudo may lack it.
PATH=$PATH:/usr/local/bin:/opt/python3.15/bin
python=${PYTHON:-$(command -v python3.15 || echo python3)}
address=$(cat address)
units=$(cut -d ' ' -f 1 units)
name_of() { echo "$1" | sed 's/^grapevine-\?//; s/^@//; s/@/-/; s/\.service$//'; }

[ -d /run/systemd/system ] || fail "it does not run systemd"
python_help="(docs/start/install.md, 'Python for a service')"
command -v "$python" >/dev/null || fail "$python is missing: install Python 3.15, or name it with the key python $python_help"
! grep -qs '^# Written by grapevine' /etc/grapevine/*.conf || sh installed.sh is-ours ||
    fail "it belongs to another cluster, or has another key in /etc/grapevine/gossip.keys than tls/gossip.keys of the cluster's directory." \
        "Restore that directory, or take the host out of its other cluster first"

can_bind() {
    "$python" - "$address" "$@" 2>/dev/null <<'PYTHON'
import socket, sys

for port in sys.argv[2:]:
    socket.create_server((sys.argv[1], int(port)), family=socket.getaddrinfo(sys.argv[1], 0)[0][0]).close()
PYTHON
}
can_bind 0 || fail "it does not have the address $address: name it by an address of its own"
for unit in $units; do
    name=$(name_of "$unit")
    port=${name#router-}
    if [ -e "/etc/grapevine/$name.conf" ]; then
        grep -q '^# Written by grapevine' "/etc/grapevine/$name.conf" || fail "/etc/grapevine/$name.conf is of another server: choose another port or router-port"
    elif ! can_bind "$port" $((port + 10000)); then
        fail "another server has port $port or $((port + 10000)): choose another $(echo "$name" | sed 's/[0-9]*$/port/')"
    fi
done

# A process that cannot open one of these would end, and its predecessor would have stopped by then.
further_ports() {
    awk '/^(http|router-proxy|router-primary|router-reader|memcached|memcached-tls|sentinel)-port / { ports[$1] = $2 }
        END { for (name in ports) if (ports[name] > 0) print name "=" ports[name] }' "$1"
}
for unit in $units; do
    for each in $(further_ports "etc/$(name_of "$unit").conf"); do
        port=${each#*=}
        grep -qs "port $port\$" /etc/grapevine/*.conf || can_bind "$port" ||
            fail "another server has port $port: stop it, or choose another ${each%=*}"
    done
done

# Each wheel gets its own environment. A running process imports modules late, and must find its own version.
read -r wheel wheel_digest <wheel
if [ -z "$wheel" ]; then
    home=/opt/grapevine
    [ -x $home/bin/grapevine ] || fail "Grapevine is not installed there: name a wheel in the file"
else
    version=${wheel#grapevine_cache-}
    version=${version%%-*}
    home=/opt/grapevine-$version-$(echo "$wheel_digest" | cut -c1-8)
    if [ ! -e "$home/installed" ]; then
        "$python" -c 'import sys; sys.exit(sys.version_info < (3, 15))' ||
            fail "$("$python" --version) is too old: install Python 3.15 $python_help"
        case $(realpath "$(command -v "$python")") in
            /home/* | /root/*) fail "the units cannot see $python in a home directory $python_help" ;;
        esac
    fi
fi
unit_text() { sed "s|^ExecStart=/opt/grapevine/|ExecStart=$home/|" "$1"; }

is_installed() { (cd /etc/grapevine && sha256sum "$1") 2>/dev/null | grep -qxFf digests; }

# Whether somebody else has put this certificate on the machine. An installation from before 0.9 has no copy to compare with.
is_foreign() {
    installed=/etc/grapevine/$1
    [ -s "$installed" ] && ! is_installed "$1" || return 1
    if [ -e "/etc/grapevine/.$1" ]; then
        ! cmp -s "$installed" "/etc/grapevine/.$1"
    else
        [ "$(grep -c BEGIN "$installed")" != 1 ] || ! grep -v -e ----- "$installed" | base64 -di | grep -aq "$2"
    fi
}
kept=
if is_foreign node.crt 'Grapevine node'; then kept=' node.crt node.key'; fi
if is_foreign ca.crt Grapevine; then kept="$kept ca.crt"; fi
[ -z "$kept" ] || echo "note keeps your own files in /etc/grapevine:$kept. Delete them to get generated ones"
is_kept() { case "$kept " in *" $1 "*) ;; *) return 1 ;; esac }

own_port() { sed -n 's/^router-own-port //p' "$1"; }
app_lines() { ! grep -q '^router-local-config ' "$1" || tr -d '"' <"${1%/*}/app.conf"; }
addresses() { sed -En '/^router-(own|local)-port /p' "$1" && app_lines "$1"; }
router_unit() { basename "$1" .conf | sed 's/^router-\(.*\)/grapevine-router@\1.service/'; }

# What the routers need beyond their unit, to listen where the applications expect them.
first_router=etc/router-$(sed -n '1s/.*@\(.*\)\.service.*/\1/p' units).conf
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
            fail "anybody can create $path, and the routers would run as $user. If that is right, add socket-owner = \"$user\" to the file"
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
    echo "note for $(app_value unixsocket), the routers run as the user $(id -nu "$owner" 2>/dev/null || echo "$owner"), who can read the cluster's secrets"

# The routers that restart, and the further ones that are no longer wanted.
changed=
surplus=
for file in /etc/grapevine/router-*.conf; do
    grep -qs '^# Written by grapevine' "$file" || continue
    unit=$(router_unit "$file")
    if echo "$units" | grep -qxF "$unit"; then
        [ "$(addresses "$file")" = "$(addresses "etc/${file##*/}")" ] || changed="$changed $unit"
    elif grep -q '^cluster-port ' "$file"; then
        surplus="$surplus $unit"
    fi
done

# Each process gets the digest of its files as a variable. So it tells later whether it has started with them.
has_digest() { grep -qsxF "GRAPEVINE_FILES=$2" "/etc/grapevine/$(name_of "$1").digest"; }

if [ "$mode" = check ]; then
    [ -z "$wheel" ] || { [ -e "$home/installed" ] && grep -qsF "=$home/" /etc/systemd/system/grapevine@.service; } || echo "differs version $version"
    while read -r _ name; do
        is_kept "$name" || is_installed "$name" || case $name in
            *.conf | environment) echo "differs configuration" ;;
            gossip.keys) echo "differs gossip keys" ;;
            *) echo "differs certificates" ;;
        esac
    done <digests
    while read -r unit digest; do
        has_digest "$unit" "$digest" && [ -e "/etc/systemd/system/multi-user.target.wants/$unit" ] || echo "differs configuration"
    done <units
    [ -z "$surplus" ] || echo "differs configuration"
    exec sh installed.sh
fi

if [ -n "$wheel" ]; then
    if [ ! -e "$home/installed" ]; then
        "$python" -m venv --clear "$home" || fail "cannot create $home: the venv module of $python does not work"
        touch "$home/unfinished" # installed.sh prunes only what has one of the two marks
        # The wheel names the versions that its release was tested with, so a host that comes later gets the same ones.
        "$python" -c 'import sys, zipfile; print(zipfile.Path(*sys.argv[1:]).read_text())' "$wheel" grapevine/constraints.txt >constraints.txt ||
            fail "$wheel does not name its libraries' versions: build it again with make wheel"
        "$home/bin/pip" install --quiet --disable-pip-version-check --constraint constraints.txt "./${wheel}[s3]" ||
            fail "cannot install $wheel with $("$python" --version): the wheel must be built for that version," \
                "and pip needs an index with the versions in the wheel's grapevine/constraints.txt"
        cp "$wheel" "$home/" # for a new workstation
        mv "$home/unfinished" "$home/installed"
    fi
    # The link is for people. A directory in its place is somebody's own installation, such as a drop-in's.
    if [ -L /opt/grapevine ] || [ ! -e /opt/grapevine ]; then
        ln -sfn "$home" /opt/grapevine.new
        mv -T /opt/grapevine.new /opt/grapevine
    fi
fi

# A process that starts while its files change has no digest, and so restarts later.
while read -r unit digest; do
    has_digest "$unit" "$digest" || rm -f "/etc/grapevine/$(name_of "$unit").digest"
done <units
# shellcheck disable=SC2086
[ -z "$surplus" ] || sh installed.sh clear $surplus

# The units run as dynamic users, who read the password and the keys through this group.
getent group grapevine-keys >/dev/null || groupadd --system grapevine-keys
install -d /etc/grapevine
for template in *@.service; do
    unit_text "$template" >"/etc/systemd/system/$template"
    install -d "/etc/systemd/system/$template.d"
    prefix=$(name_of "$template")
    printf '[Service]\nSupplementaryGroups=grapevine-keys\nEnvironmentFile=-%%E/grapevine/%s%%i.digest\n' "$prefix" \
        >"/etc/systemd/system/$template.d/keys.conf"
done
if [ -n "$rights" ]; then printf '[Service]\n%s\n' "$rights" >"$rights_file"; else rm -f "$rights_file"; fi

[ -e etc/app.conf ] || ! grep -qs '^router-local-config ' "/etc/grapevine/${first_router#etc/}" ||
    (cd /etc/grapevine && rm -f app.conf app.key app.pem app-ca.pem)
# The gossip key comes first, because it tells whose the other files are.
for file in etc/gossip.keys etc/*; do
    ! is_kept "${file#etc/}" || continue
    install -m 640 -g grapevine-keys "$file" /etc/grapevine/.new
    mv /etc/grapevine/.new "/etc/grapevine/${file#etc/}"
    case $file in *.crt) install -m 600 "$file" "/etc/grapevine/.${file#etc/}" ;; esac
done
systemctl daemon-reload
# Only root may read a digest, which would confirm a guess of the password.
while read -r unit digest; do
    has_digest "$unit" "$digest" || (umask 077 && echo "GRAPEVINE_FILES=$digest" >"/etc/grapevine/$(name_of "$unit").digest")
done <units

for unit in $changed; do sh restart_router.sh "$unit"; done
echo "$units" | xargs systemctl enable --quiet --now || fail "the units do not start: see journalctl -u 'grapevine*'"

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
for unit in $units; do
    name=$(name_of "$unit")
    own=$(own_port "etc/$name.conf")
    answers "${own:-${name#router-}}" || fail "$unit does not start: $(journalctl --output cat --lines 5 --unit "$unit")"
done
