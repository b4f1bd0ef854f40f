"""Static local PersistentVolumes."""

import json

from .machine import Machine

# A volume is not reused after its claim is deleted.
VOLUMES_PER_NODE = 32
# Only declared: every volume is a directory on the host's disk.
CAPACITY = "2Ti"


def create_volumes(node: Machine) -> str:
    """Creates the node's volume directories, and returns the manifest that declares them."""
    on_this_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]}]}
    volumes = []
    for number in range(VOLUMES_PER_NODE):
        name = f"{node.name}-disk-{number}"
        (node.directory / "disks" / name).mkdir(parents=True)
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": CAPACITY},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": f"/mnt/disks/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_this_node]}},
        }
        volumes.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": volumes})
