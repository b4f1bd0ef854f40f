# Tolerates the loss of any one node. It needs three nodes; in three zones, it also tolerates the loss of one.
mode: cluster
replicas: 2
podAntiAffinity: required
master: {replicas: 3}
filer: {replicas: 3}
volumeServer: {replicas: 3, zones: {readNodeLabels: true}}
gateway: {replicas: 2}
