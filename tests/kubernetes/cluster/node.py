"""The services of a node: containerd, the kubelet and kube-proxy."""

from . import control_plane, network
from .images import PAUSE_IMAGE
from .machine import Machine
from .process import wait_for

ZONES = ("zone-a", "zone-b", "zone-c")

CONTAINERD_CONFIG = f"""\
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
# Lowering an OOM score needs CAP_SYS_RESOURCE, which root may lack.
restrict_oom_score_adj = true
# containerd would load its AppArmor profile into the host's kernel.
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/tools/containerd/usr/lib/cni"
conf_dir = "/etc/kubernetes/cni"
"""

KUBELET_CONFIG = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"x509": {"clientCAFile": f"{control_plane.PKI}/ca.crt"}},
    "clusterDNS": [network.DNS_IP],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "cgroupDriver": "cgroupfs",
    # Otherwise the kubelet rewrites settings of the host's kernel.
    "protectKernelDefaults": True,
    "failSwapOn": False,
    # The defaults need CAP_SYS_RESOURCE.
    "oomScoreAdj": 0,
    "maxOpenFiles": 20000,
    # The disk is the host's, and there is no registry to fetch a collected image from.
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"memory.available": "100Mi", "nodefs.available": "500Mi", "imagefs.available": "500Mi"},
}


def configure(machine: Machine, number: int, kubeconfig: str) -> None:
    bridge = {
        "type": "bridge",
        "bridge": "cni0",
        "isGateway": True,
        "hairpinMode": True,
        "ipam": {"type": "host-local", "subnet": network.pod_range(number), "routes": [{"dst": "0.0.0.0/0"}]},
    }
    machine.configure("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
    machine.configure("containerd.toml", CONTAINERD_CONFIG)
    machine.configure("kubelet.json", KUBELET_CONFIG)
    machine.configure("kubeconfig", kubeconfig)


def start_runtime(machine: Machine) -> None:
    """Starts containerd and imports the cluster's images."""
    machine.start_service(["containerd", "--config=/etc/kubernetes/containerd.toml"])
    wait_for(f"containerd on {machine.name}", lambda: machine.run(["ctr", "version"]), 0.1)
    import_images(machine)


def import_images(machine: Machine) -> None:
    """Imports the archives that the node has not imported yet, oldest first."""
    imported = machine.directory / "imported"
    imported.mkdir(exist_ok=True)
    for archive in sorted((machine.cluster_directory / "images").glob("*.tar")):
        if not (imported / archive.name).exists():
            machine.run(["ctr", "--namespace=k8s.io", "images", "import", f"/cluster/images/{archive.name}"])
            (imported / archive.name).touch()


def start_kubelet(machine: Machine, number: int) -> None:
    machine.start_service(
        [
            "kubelet",
            "--config=/etc/kubernetes/kubelet.json",
            "--kubeconfig=/etc/kubernetes/kubeconfig",
            f"--node-ip={network.node_ip(number)}",
            f"--node-labels=topology.kubernetes.io/zone={ZONES[(number - 1) % len(ZONES)]}",
            # Container statistics are most of an idle kubelet's work.
            "--housekeeping-interval=60s",
        ]
    )
    control_plane.start_proxy(machine)
