#!/bin/bash
# Usage: sandbox.sh ROOT SCRATCH [--check]
#
# Keeps a throwaway copy of the Debian system ROOT running until SIGTERM. The caller provides a
# network namespace. The sandbox has its own mounts, processes, devices, host name and cgroup, and the kernel's settings
# are read-only in it. It can write only to SCRATCH, which it sees as /scratch. It guards against accidents, and is no
# security boundary. With --check, the script only tries the namespaces and the mounts.
set -euo pipefail
root=$1
scratch=$2

if [[ $$ != 1 ]]; then
    hierarchy=$(findmnt --first-only --noheadings --types cgroup2 --output TARGET) || {
        echo "no cgroup2 file system is mounted" >&2
        exit 1
    }
    cgroup=$(mktemp -d "$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/lockstep-test-XXXXXX")
    chmod 0755 "$cgroup"
    # shellcheck disable=SC2329 # The trap calls it.
    remove_cgroup() {
        echo 1 >"$cgroup/cgroup.kill" || true
        for _ in {1..200}; do
            grep -q 'populated 1' "$cgroup/cgroup.events" || break
            sleep 0.1
        done
        find "$cgroup" -depth -type d -delete
    }
    trap remove_cgroup EXIT
    [[ -e $cgroup/cgroup.kill ]] || { echo "the sandbox needs Linux 5.14 or later" >&2; exit 1; }
    (
        echo 0 >"$cgroup/cgroup.procs"
        exec setpriv --pdeathsig KILL unshare --mount --pid --cgroup --uts --ipc --kill-child "$0" "$@"
    ) &
    wait $!
    exit
fi

# /proc is still that of the host, so this is the id by which the test finds the sandbox.
read -r host_pid _ </proc/self/stat
cd "$scratch"
mkdir sandbox
mount -t tmpfs tmpfs sandbox
mkdir sandbox/{upper,work,root}
mount -t overlay overlay -o "lowerdir=$root,upperdir=sandbox/upper,workdir=sandbox/work" sandbox/root
cd sandbox/root
mkdir -p base dev host proc run scratch scripts sys
mount --bind -o ro "$root" base
mount --bind -o ro "$(dirname "$0")" scripts
mount --bind "$scratch" scratch
mount -t tmpfs -o mode=0755 tmpfs run
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup

mount -t tmpfs -o mode=0755 tmpfs dev
cp -a /dev/{full,null,random,tty,urandom,zero,fd,stdin,stdout,stderr} dev
mkdir dev/{pts,shm}
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s null dev/kmsg

# Only the settings of the network namespace stay writable.
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys

if [[ ${3:-} = --check ]]; then
    # Machines and containers keep their layers in SCRATCH, which not every file system allows.
    mkdir scratch/{upper,work}
    exec mount -t overlay overlay -o lowerdir=base,upperdir=scratch/upper,workdir=scratch/work host
fi
pivot_root . host
cd /
hash -r
umount --lazy /host
mount --make-rshared /
hostname sandbox
echo '127.0.0.1 localhost sandbox' >/etc/hosts
: >/etc/resolv.conf
echo "$host_pid" >/scratch/sandbox.pid
exec catatonit -P
