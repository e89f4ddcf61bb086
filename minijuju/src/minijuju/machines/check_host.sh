#!/bin/sh
# Check that the kernel lets root start machines. Otherwise print why not, and exit with 1.
# This is a shell script so that a project can run it before it installs anything, even Python.
PATH=$PATH:/usr/sbin:/sbin

refuse() {
    echo "$*"
    exit 1
}

has_filesystem() {
    grep -qw "$1" /proc/filesystems
}

unshare --mount --net --pid --fork true 2>/dev/null ||
    refuse "Machines need namespaces, which root cannot create here. Is this an unprivileged container?"
[ -w /dev/loop-control ] ||
    refuse "Machines need loop devices, but /dev/loop-control is missing or not writable."
for name in overlay ext4 cgroup2; do
    has_filesystem $name || modprobe $name 2>/dev/null
    has_filesystem $name || refuse "Machines need the $name file system, which this kernel lacks."
done
