"""What the cluster needs from the host."""

import os
import shutil
from pathlib import Path

from .process import SYSTEM_PATH, ClusterError

CACHE = Path(__file__).resolve().parents[3] / ".cache"
KUBERNETES = CACHE / "kubernetes"
CONTAINERD = CACHE / "containerd"
HELM = CACHE / "helm"


def program(name: str) -> Path:
    """Finds a program that scripts/setup-kubernetes.sh installs."""
    found = shutil.which(name, path=f"{KUBERNETES}/bin:{CONTAINERD}/usr/bin:{SYSTEM_PATH}")
    if found is None:
        raise ClusterError(f"{name} is missing: run scripts/setup-kubernetes.sh")
    return Path(found)


def check() -> None:
    """Refuses a host on which the cluster would fail later with a less clear error."""
    if os.geteuid() != 0:
        raise ClusterError("the test cluster creates namespaces and cgroups: run it as root")
    if Path("/sys/fs/cgroup/cgroup.controllers").exists():
        raise ClusterError(
            "this machine uses cgroup v2, and the test cluster supports only cgroup v1: "
            "use a machine booted with systemd.unified_cgroup_hierarchy=0"
        )
    if not Path("/proc/sys/net/bridge").exists():
        raise ClusterError("the kernel does not filter bridged packets, which Services need: run modprobe br_netfilter")
    for name in ("catatonit", "conntrack", "containerd", "ip", "iptables", "kubelet", "runc"):
        program(name)
