# The values from which scripts/render-manifest.sh generates deploy/kubernetes.yaml. The manifest must apply over
# earlier ones, so the pod counts and disk sizes never change, and its pods accept those that have no TLS.
image: {tag: latest}
# They would name a Helm release, which does not exist.
recommendedLabels: false
clusterKey: {existingSecret: cluster-key}
internalTls: {mode: auto}
master: {replicas: 3, storage: {size: 10Gi}}
volumeServer: {replicas: 5, storage: {size: 1Ti}}
filer: {replicas: 3, storage: {size: 100Gi}}
