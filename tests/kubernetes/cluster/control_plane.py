"""The control plane: certificates, etcd, the API server, the controller manager and the scheduler."""

import json
from collections.abc import Sequence

from . import network
from .machine import Machine

PKI = "/cluster/pki"
KUBEADM_CONFIG = "/etc/kubernetes/kubeadm.yaml"
# In the cluster's directory. The components share it, so the API server never throttles them.
ADMIN_KUBECONFIG = "kubeconfig"


def start(machine: Machine) -> None:
    """Starts the components without waiting for them."""
    machine.boot()
    network.create_bridge(machine)
    _create_certificates(machine)
    (machine.cluster_directory / ADMIN_KUBECONFIG).write_text(kubeconfig(machine, "admin", "system:masters"))
    # /run is in memory, so a busy disk cannot stall etcd.
    machine.start_service(["etcd", "--data-dir=/run/etcd", "--logger=zap", "--log-level=warn"])
    machine.start_service(
        [
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={network.CONTROL_PLANE_IP}",
            f"--service-cluster-ip-range={network.SERVICE_RANGE}",
            "--authorization-mode=Node,RBAC",
            "--allow-privileged",
            "--kubelet-preferred-address-types=InternalIP",
            f"--client-ca-file={PKI}/ca.crt",
            f"--tls-cert-file={PKI}/apiserver.crt",
            f"--tls-private-key-file={PKI}/apiserver.key",
            f"--kubelet-client-certificate={PKI}/apiserver-kubelet-client.crt",
            f"--kubelet-client-key={PKI}/apiserver-kubelet-client.key",
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
            f"--service-account-key-file={PKI}/sa.pub",
            f"--service-account-signing-key-file={PKI}/sa.key",
        ]
    )


def start_controllers(machine: Machine) -> None:
    """Starts the components that need a ready API server."""
    common = [
        f"--kubeconfig=/cluster/{ADMIN_KUBECONFIG}",
        "--leader-elect=false",
        "--secure-port=0",
        "--kube-api-qps=500",
        "--kube-api-burst=1000",
    ]
    keys = [f"--root-ca-file={PKI}/ca.crt", f"--service-account-private-key-file={PKI}/sa.key"]
    machine.start_service(["kube-controller-manager", *common, *keys])
    machine.start_service(["kube-scheduler", *common])


def start_proxy(machine: Machine) -> None:
    """Starts kube-proxy, which makes Services reachable from this machine."""
    machine.start_service(
        [
            "kube-proxy",
            f"--kubeconfig=/cluster/{ADMIN_KUBECONFIG}",
            f"--cluster-cidr={network.POD_RANGE}",
            # The defaults would change a setting of the host, and need CAP_SYS_RESOURCE.
            "--conntrack-max-per-core=0",
            "--oom-score-adj=0",
        ]
    )


def kubeconfig(machine: Machine, user: str, group: str) -> str:
    """Issues credentials."""
    return machine.run(
        ["kubeadm", "kubeconfig", "user", f"--config={KUBEADM_CONFIG}", f"--client-name={user}", f"--org={group}"]
    )


def kubectl(machine: Machine, argv: Sequence[str], stdin: str = "") -> str:
    return machine.run(["kubectl", f"--kubeconfig=/cluster/{ADMIN_KUBECONFIG}", *argv], stdin)


def _create_certificates(machine: Machine) -> None:
    api = "kubeadm.k8s.io/v1beta4"
    documents = [
        {
            "apiVersion": api,
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": network.CONTROL_PLANE_IP},
        },
        {
            "apiVersion": api,
            "kind": "ClusterConfiguration",
            # Without a version, kubeadm asks the internet for the latest one.
            "kubernetesVersion": machine.run(["kubeadm", "version", "--output=short"]).strip(),
            "certificatesDir": PKI,
            "encryptionAlgorithm": "ECDSA-P256",
            "networking": {"serviceSubnet": network.SERVICE_RANGE},
        },
    ]
    machine.configure("kubeadm.yaml", "\n---\n".join(map(json.dumps, documents)))
    machine.run(["kubeadm", "init", "phase", "certs", "all", f"--config={KUBEADM_CONFIG}"])
