#!/bin/sh
# Process 1 of a test machine, in new mount, pid, cgroup, IPC and UTS namespaces: makes its root, and becomes systemd.
# The root is an overlay of the host's, so all changes go to DISK. systemd sees only the units of the test, and
# cannot write to /proc/sys or /sys.
#   PYTHON_HOME=DIR SSH_FILES=DIR boot.sh DISK [STAND-IN]
# Each link in DISK/shared names a directory of the host, which the machine gets in /opt.
set -eu
disk=$1
root=$disk/root
mkdir -p "$disk/upper" "$disk/work" "$root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$disk/upper,workdir=$disk/work" "$root"
cd "$root"
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
[ $# = 2 ] || mount -t cgroup2 cgroup2 sys/fs/cgroup
for each in run tmp dev root; do mount -t tmpfs -o mode=755 tmpfs $each; done
chmod 1777 tmp
for each in null zero full random urandom tty; do cp -a /dev/$each dev/; done
mkdir dev/shm dev/pts run/old run/sshd
cp -r "$SSH_FILES" run/ssh
mount -t devpts -o newinstance devpts dev/pts
ln -s pts/ptmx dev/ptmx
# The tests' Python, in a place that the units can see.
mkdir -p usr/local/python
mount --bind -o ro "$PYTHON_HOME" usr/local/python
for link in "$disk"/shared/*; do
    [ -L "$link" ] || continue
    mkdir -p "opt/${link##*/}"
    mount --bind -o ro "$link" "opt/${link##*/}"
done

if [ ! -e test-units ]; then
    rm -rf etc/systemd/system etc/machine-id
    mkdir -p etc/systemd/system test-units
    for each in sysinit basic network-online shutdown; do
        printf '[Unit]\nDefaultDependencies=no\n' >test-units/$each.target
    done
    printf '[Unit]\nWants=systemd-journald.service\nAllowIsolate=yes\n' >test-units/multi-user.target
    cp usr/lib/systemd/system/systemd-journald.service usr/lib/systemd/system/systemd-journald.socket test-units/
    printf '[Journal]\nStorage=volatile\nReadKMsg=no\nAudit=no\n' >etc/systemd/journald.conf
fi
if [ $# = 2 ]; then
    mkdir -p "$disk/../opt" && mount --bind "$disk/../opt" opt # so pip installs each wheel once
    for each in init systemctl journalctl; do
        rm -f usr/bin/$each
        { echo '#!/usr/local/python/bin/python3' && cat "$2"; } >usr/bin/$each
        chmod 755 usr/bin/$each
    done
fi
pivot_root . run/old
umount -l /run/old
env -i /usr/sbin/sshd -f /run/ssh/sshd_config
[ $# = 1 ] || exec env -i /usr/bin/init
exec env -i container=test SYSTEMD_UNIT_PATH=/etc/systemd/system:/run/systemd/system:/test-units \
    /usr/lib/systemd/systemd --system --unit=multi-user.target --log-target=journal
