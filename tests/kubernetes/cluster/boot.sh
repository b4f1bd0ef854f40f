#!/bin/sh
# The first process of a machine, started in new namespaces. It builds the machine's root file system and becomes its
# init. Usage: boot.sh NAME CLUSTER_DIRECTORY KUBERNETES_PREFIX CONTAINERD_PREFIX CGROUP_CONTROLLERS...
set -eu
name=$1 cluster=$2 kubernetes=$3 containerd=$4
shift 4
machine=$cluster/machines/$name
# /proc is still the host's, so this is the process id that the host sees.
read -r pid _ </proc/self/stat
hostname "$name"

# The root is the host's, with changes kept in memory.
mkdir -p "$machine/memory"
mount -t tmpfs tmpfs "$machine/memory"
cd "$machine/memory"
mkdir upper work root
mount -t overlay -o lowerdir=/,upperdir=upper,workdir=work overlay root
cd root

# bind SOURCE TARGET
bind() {
    mkdir -p "$1" "$2"
    mount --bind "$1" "$2"
}
bind "$cluster" cluster
bind "$kubernetes" tools/kubernetes
bind "$containerd" tools/containerd
bind "$cluster/logs/$name" var/log
bind "$machine/etc" etc/kubernetes
bind "$machine/disks" mnt/disks
for state in cni containerd kubelet; do
    bind "$machine/$state" "var/lib/$state"
done
mount --rbind /dev dev
mount -t tmpfs tmpfs run
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t tmpfs tmpfs sys/fs/cgroup
for controllers in "$@"; do
    hierarchy=${controllers#name=}
    mkdir "sys/fs/cgroup/$hierarchy"
    case $controllers in
    name=*) controllers=none,$controllers ;;
    esac
    mount -t cgroup -o "$controllers" cgroup "sys/fs/cgroup/$hierarchy"
done

# These settings belong to the whole host. The kubelet insists on certain values, so it is shown files that hold them.
for settings in fs kernel vm; do
    mount --bind -o ro "proc/sys/$settings" "proc/sys/$settings"
done
# pretend SETTING VALUE
pretend() {
    file=$(mktemp run/sysctl.XXXXXX)
    echo "$2" >"$file"
    mount --bind "$file" "proc/sys/$1"
}
pretend vm/overcommit_memory 1
pretend vm/panic_on_oom 0
pretend kernel/panic 10
pretend kernel/panic_on_oops 1
pretend kernel/keys/root_maxkeys 1000000
pretend kernel/keys/root_maxbytes 25000000
# A new boot id tells Kubernetes that the node restarted.
pretend kernel/random/boot_id "$(cat proc/sys/kernel/random/uuid)"

mkdir host
pivot_root . host
cd /
umount --lazy /host
mount --make-rshared /
echo "$pid" >"/cluster/machines/$name/init.pid"
exec catatonit -P
