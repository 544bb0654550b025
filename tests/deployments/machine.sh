#!/bin/bash
# Usage, in the sandbox: machine.sh boot NUMBER | machine.sh run NUMBER SCRIPT
#
# Boots the machine lockstep-NUMBER.example.net under systemd, or runs a script on it. Its disk survives a reboot.
set -euo pipefail
number=$2
name=lockstep-$number
disk=/scratch/$name
cgroup=/sys/fs/cgroup/$name

create() {
    mkdir -p "$disk"/{upper,work,root} "$cgroup"
    mount -t overlay overlay -o "lowerdir=/base,upperdir=$disk/upper,workdir=$disk/work" "$disk/root"
    rm -f "$disk"/root/etc/systemd/system/{multi-user.target.wants/containerd.service,timers.target.wants/*}
    systemd-id128 new >"$disk/root/etc/machine-id"
    echo "$name" >"$disk/root/etc/hostname"
    : >"$disk/root/etc/resolv.conf"
    {
        echo '127.0.0.1 localhost'
        for other in 1 2 3; do echo "198.18.0.1$other lockstep-$other.example.net lockstep-$other"; done
    } >"$disk/root/etc/hosts"
    ip netns add "$name"
    ip link add "$name" master lan up type veth peer name eth0 netns "$name"
    nsenter "--net=/run/netns/$name" sh -ec "ip address add 198.18.0.1$number/24 dev eth0; ip link set eth0 up; ip link set lo up"
}

case $1 in
boot)
    [[ -d $disk ]] || create
    echo 0 >"$cgroup/cgroup.procs"
    setsid --fork nsenter "--net=/run/netns/$name" unshare --mount-proc --pid --fork --cgroup \
        "$0" nspawn "$number" &>>"$disk.log"
    ;;
nspawn)
    mount --bind -o ro /proc/sys /proc/sys
    umount /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mount -t tmpfs tmpfs /run
    exec systemd-nspawn --directory "$disk/root" --machine "$name" --bind /scratch/shared:/shared --boot --register=no \
        --keep-unit --resolv-conf=off --link-journal=no --console=passive
    ;;
run)
    read -r init <"$cgroup/payload/init.scope/cgroup.procs"
    exec nsenter --all --target "$init" bash -euo pipefail -c "$3"
    ;;
esac
