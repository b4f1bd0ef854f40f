"""A Kubernetes cluster of real nodes on one machine, for tests.

The control plane and each node run in namespaces and cgroups of their own, on a network that has no link to the
host's. It needs root, cgroup v1, and the programs that scripts/setup-kubernetes.sh installs. NetworkPolicy objects are
accepted but not enforced.
"""

from .lifecycle import Cluster
from .process import ClusterError

__all__ = ["Cluster", "ClusterError"]
