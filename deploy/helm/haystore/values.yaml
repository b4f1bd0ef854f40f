# The defaults are highly available and need three nodes. docs/operations/kubernetes.md is the guide.
# Install one release per namespace: object names are fixed, because the Raft groups store them.
# As a subchart, it also accepts `enabled`, for the dependency's `condition`, and ignores `global`.

# `machines` runs all roles in each of three or more pods (values-cluster.yaml). `cluster` runs each role in its own
# pods (values-ha.yaml). `single` runs one pod. Fixed at install, except that `single` can grow into `machines`.
mode: cluster

image:
  repository: haystore
  # Defaults to the chart's appVersion.
  tag: ""
  # Such as sha256:0123…. If set, it selects the image, and the tag only names its version.
  # Change both in an upgrade.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

clusterKey:
  # A Secret with the entry `cluster.key`. If empty, the Secret is `cluster-key`, generated unless it exists.
  existingSecret: ""

# Listens on IPv6 as well as IPv4. Required if pods' first address is IPv6. Not for nodes with IPv6 disabled.
ipv6: false
# Lets the platform choose the pods' user and fsGroup instead of 10001, as OpenShift requires. Fixed at install.
arbitraryUser: false

# Replicas of each new volume.
replicas: 2
# While nodes are down, new volumes may start with as few replicas as this, at least 2. With 0, writes need all.
replicasMin: 0

internalTls:
  # `required` refuses plaintext. `auto` also accepts it, for a cluster that still has pods without TLS.
  # `off` connects in plaintext.
  mode: required
  # By default, certificates derive from the cluster key. For your own CA, supply the Secrets PREFIX-master,
  # PREFIX-volume-server, PREFIX-filer and PREFIX-gateway, each with ca.crt, tls.crt and tls.key.
  # The mode `machines` needs only PREFIX-server, whose certificate names all four roles.
  secretPrefix: ""
  # Alternatively, name a cert-manager issuer, which then creates those Secrets.
  issuer: {name: "", kind: Issuer, group: cert-manager.io}
  # A ConfigMap or Secret with all CAs to trust, such as one from trust-manager. It replaces each Secret's ca.crt.
  # To replace your CA, list both there, wait until all pods have the file, reissue the certificates, then remove the
  # old CA.
  trustBundle: {name: "", kind: ConfigMap, key: ca.crt}
  # To move a running cluster to your CA, upgrade with 1 (trust it), then 2 (use its certificates), then 0.
  caMigrationStep: 0

# `required` never puts two machines, masters, filers or volume servers on one node. `preferred` does if it must.
podAntiAffinity: required
# Allows an upgrade to change the number of masters or filers. The guide lists the steps that go with it.
allowMembershipChange: false
# With OnDelete, an upgrade restarts no master, filer, volume server or machine; each changes when you delete its pod.
updateStrategy: RollingUpdate
# An existing service account for all pods, for example for a cloud identity. Only oidc.inCluster and
# encryption.vault.kubernetesRole mount its token.
serviceAccountName: ""
priorityClassName: ""
# Gives all objects and pods the labels app.kubernetes.io/name, instance, version, component and managed-by.
# Changing this or commonLabels restarts the pods, but changes no selector or claim template.
recommendedLabels: true
# Labels of all objects and pods, which override those. `app`, `role`, `mirror` and `driver` are taken.
commonLabels: {}
# Likewise for pods only, including jobs, mirrors and the CSI driver.
podLabels: {}
# Further objects of the release. An object is installed as it is, and a string is rendered as a template.
extraObjects: []

master:
  replicas: 3
  # An empty className selects the default storage class.
  storage: {size: 10Gi, className: ""}
  # Runs idle pods instead of the servers, for offline commands on their disks.
  maintenance: false
  # `hay` sizes its caches and threads from the limits.
  resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 1Gi}}
  # Every role has the following settings. `hay help ROLE` lists the flags and variables.
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  # Complete container specs, which can mount extraVolumes. The init containers run before the chart's.
  # Give them a securityContext that the namespace admits. A proxy that must outlive the server needs an init
  # container with `restartPolicy: Always` (Kubernetes 1.29).
  extraContainers: []
  extraInitContainers: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  # Added to the rule of podAntiAffinity. Jobs get the nodeAffinity of the pods that run the gateways.
  affinity: {}
  tolerations: []

volumeServer:
  replicas: 3
  # The hot tier, unless tiers.hot.disks is set.
  storage: {size: 100Gi, className: ""}
  # `host` keeps replicas and shards on separate nodes. With `disk`, separate disks of one node suffice.
  failureDomain: host
  zones:
    # Kubernetes 1.35 and later copy a node's zone label to its pods, which needs no setting. For earlier
    # versions, this reads the label at each install and upgrade. It needs permission to list nodes.
    readNodeLabels: false
    # The zone of each node by its name, for `helm template` and Argo CD, which cannot read the labels.
    nodes: {}
  resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 2Gi}}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  extraContainers: []
  extraInitContainers: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  affinity: {}
  tolerations: []

filer:
  replicas: 3
  storage: {size: 20Gi, className: ""}
  maintenance: false
  restore:
    # If filer-0 starts with an empty disk and no other filer has the metadata, it restores the newest backup.
    enabled: false
    # Flags for `hay filer find-backup` and for `hay filer restore`.
    findArgs: []
    restoreArgs: []
  # The metadata cache takes 64 MiB, plus an eighth of the memory limit beyond 1Gi, or of the node's memory if
  # there is no limit. With its write buffers that is up to 276 MiB here. Raise the request with the limit.
  resources: {requests: {cpu: 100m, memory: 512Mi}, limits: {memory: 2Gi}}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  extraContainers: []
  extraInitContainers: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  affinity: {}
  tolerations: []

gateway:
  replicas: 2
  autoscaling: {enabled: false, minReplicas: 2, maxReplicas: 8, targetCpuPercent: 70}
  # `corsOrigins`, `trustedProxies`, `service` and `tls` apply to all modes.
  # Origins whose web pages may call the HTTP API, such as https://app.example.com, or "*" for all.
  corsOrigins: []
  # Addresses or CIDR ranges of the ingress controller and other proxies: see docs/operations/network.md. Without them,
  # clients have an unknown address, so policies that test aws:SourceIp refuse them.
  trustedProxies: []
  # trafficDistribution is PreferClose (the same zone; Kubernetes 1.31), PreferSameZone or PreferSameNode (1.34).
  service: {type: ClusterIP, port: 8080, trafficDistribution: "", annotations: {}}
  tls:
    # A Secret with tls.crt and tls.key. If set, the gateways serve HTTPS. Otherwise they take tokens over plain HTTP.
    secretName: ""
    # A name in the certificate by which pods reach the Service. Defaults to gateway.NAMESPACE.svc.
    serverName: ""
    # The Secret's entry with the CA certificate. Make it empty for a publicly trusted certificate.
    caKey: ca.crt
  resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 2Gi}}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  extraContainers: []
  extraInitContainers: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  affinity: {}
  tolerations: []

# The S3 API, behind a Service named s3. It uses the certificate of gateway.tls, which must cover that name too.
# Applies to all modes.
s3:
  enabled: false
  service: {type: ClusterIP, port: 8333, trafficDistribution: "", annotations: {}}
  # A host name below one of these domains selects a bucket.
  domains: []
  # Whether bucket policies and ACLs can admit unsigned requests.
  anonymous: false
  # With ingress.enabled, the host names that the Ingress sends to the S3 API, such as s3.example.com and
  # "*.s3.example.com". The certificate in ingress.tlsSecretName must cover them.
  ingressHosts: []
  # The endpoint in the Location of uploads and in the console, such as https://s3.example.com.
  publicUrl: ""

# Tenants, buckets and keys, which a Job creates with `hay apply`: see docs/guides/apply.md. Applies to all modes.
apply:
  # If this is empty, there is no Job.
  document: {}
  # The source of each `secret_env`, such as SHOP_SECRET: {name: shop, key: secret}.
  secretEnv: {}
  # Names of Secrets to mount, for `secret_file: /secrets/NAME/ENTRY`.
  secrets: []
  # The text of each other file that the document names, such as a `lifecycle_file`.
  files: {}
  # Disables the users and keys that the document drops, and removes unlisted grants and members. So does a rollback.
  prune: false
  # Defaults to backup.tokenSecret.
  tokenSecret: ""
  resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 512Mi}}

# Accepts the tokens of an OpenID Connect issuer: see docs/guides/users.md. Applies to all modes.
oidc:
  issuer: ""
  audience: haystore
  # Whether the issuer is this cluster's API server. The gateways then get its CA and a token to fetch its keys.
  inCluster: false
  # Each has `role`, `claims`, `tenant` and optionally `groups` and `max_duration` (15m to 12h).
  rules: []

# Single sign-on for the console and `hay login`: see docs/guides/users.md. Applies to all modes.
sso:
  issuer: ""
  clientId: ""
  # A Secret with the key `client-secret`. Empty for a public client.
  existingSecret: ""
  # Empty for those of profile, email and offline_access that the issuer lists.
  scopes: []
  # Refuses the links of a user who has not signed in for this long, such as 30d. Empty for no limit.
  linkMaxIdle: ""
  # As in oidc.rules.
  rules: []

# The CSI driver, which gives directories to pods as volumes: see docs/guides/mount.md. Applies to all modes.
csi:
  enabled: false
  # Each release in a Kubernetes cluster needs its own. Volumes store it, so it cannot change.
  driverName: csi.haystore
  # For the pods on each node. It must exist, admit privileged pods and hold image.pullSecrets.
  # Changing it ends all mounts.
  namespace: kube-system
  # Each has `name` and `secretName`: a Secret in the release's namespace with the entry `token`. Optional are
  # `parent` (/volumes), `reclaimPolicy` (Delete), `mountOptions`, `podIdentity` (false) and `enforceSize` (false),
  # which gives each new claim a quota of its size.
  storageClasses: []
  # The CA certificate of gateway.tls as PEM, unless that is publicly trusted.
  caCertificate: ""
  # A directory on each node, and the most cached data for each tenant in it.
  cacheDir: /var/lib/haystore-csi
  cacheSize: 10Gi
  kubeletDir: /var/lib/kubelet
  nodeSelector: {kubernetes.io/os: linux}
  provisionerImage: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
  registrarImage: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.18.0
  # Reaching a memory limit would end all mounts of the node.
  mounterResources: {requests: {cpu: 100m, memory: 256Mi}}
  # Of each other container.
  resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 512Mi}}

# The pods of the modes `machines` and `single`.
server:
  # The number of pods. With `machines`, it is at least `voters`.
  replicas: 1
  # With `machines`, the first 3 or 5 pods run a master and a filer. Further pods add storage and gateways.
  voters: 3
  # With `machines`, as in volumeServer.zones. It matters only if some pods share a zone.
  zones: {readNodeLabels: false, nodes: {}}
  # With `single`, replicas of each new volume. More than 1 needs as many disks in tiers.hot, and in tiers.warm if
  # it is enabled. With 0, a new store keeps 2 if its disks allow it, and an existing store keeps its count.
  volumeReplicas: 0
  # With `single`, existingClaim names a claim to use instead of a new one. Create the cluster key's Secret yourself.
  storage: {size: 100Gi, className: "", existingClaim: ""}
  maintenance: false
  # The metadata cache follows the memory limit, as for `filer`.
  resources: {requests: {cpu: 100m, memory: 512Mi}, limits: {memory: 2Gi}}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  extraContainers: []
  extraInitContainers: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  affinity: {}
  tolerations: []

tiers:
  # Disks of each volume server, or of each `server` pod, for the hot tier. With 0, that tier is on `storage`.
  hot: {disks: 0, size: 100Gi, className: ""}
  # Further disks for the warm tier. In both tiers, `size` is that of one disk.
  # `after` is the idle time after which a volume leaves the hot tier, such as 3d. Empty for 7d.
  warm: {enabled: false, disks: 1, size: 1Ti, className: "", after: ""}
  erasure:
    # "off", auto, or K+M such as 4+2, which needs K+M volume servers or machines, or as many disks in single mode.
    scheme: "off"
    # The idle time after which a volume is coded, such as 3d. Defaults to that of the warm tier.
    after: ""
  cold:
    # s3://BUCKET/PREFIX or gs://BUCKET/PREFIX.
    url: ""
    # The idle time after which a volume goes to the bucket, such as 90d, and at least warm.after. Empty for 30d.
    after: ""
    endpoint: ""
    region: ""
    # For S3, `virtual` puts the bucket into the host name. Empty for `path`.
    addressing: ""
    # The provider's storage class for new objects, such as STANDARD_IA. Empty for the bucket's default.
    storageClass: ""
    # `env` uses existingSecret. `instance` uses the identity of the pod or node.
    credentials: env
    # For S3, a Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For Google, one with key.json.
    existingSecret: ""
    # For S3, the Secret's entry with an AWS credentials file, in place of those variables. Unlike them, it can change
    # without a restart.
    credentialsKey: ""

# A continuous, encrypted copy of the entire store in a bucket. Applies to all modes.
offsite:
  # These eight settings are like those of tiers.cold. Only filers and `server` pods get the Secret.
  url: ""
  endpoint: ""
  region: ""
  addressing: ""
  storageClass: ""
  credentials: env
  existingSecret: ""
  credentialsKey: ""
  # The intervals between recovery points (30s) and between full copies of the metadata (1d; 1h on PostgreSQL).
  every: ""
  baseEvery: ""
  restore:
    # The URL of a copy. If filer-0 or server-0 starts without a store, and no other filer has one, it
    # restores this copy. It uses the endpoint, region, addressing and credentials above.
    from: ""
    # Flags for `hay offsite restore`, such as --at=2026-01-31T08:15:00Z. If `from` equals `url`, add --take-over.
    args: []

# For a restore drill: no pod writes to or deletes from the buckets of tiers.cold and offsite.
bucketsReadOnly: false

# The master key: see docs/operations/keys.md. Only gateways, `server` pods and filer.restore get it.
# Applies to all modes.
encryption:
  # A Secret with the entry `master.key`.
  existingSecret: ""
  vault:
    address: ""
    # The name of the key and the path of its engine. Empty for haystore and transit.
    key: ""
    mount: ""
    namespace: ""
    # Logs in with a token of serviceAccountName. kubernetesMount is empty for kubernetes, and audience for the API
    # server's.
    kubernetesRole: ""
    kubernetesMount: ""
    audience: ""
    # Alternatively, a Secret with the entry `token`.
    tokenSecret: ""
    # A Secret with the entry `ca.crt`, unless Vault's certificate is publicly trusted.
    caSecret: ""
  # While the key moves, the one that wraps new secrets: local, vault or second-vault. Empty for vault if it is set.
  # Upgrade once for each step of the move. A second Vault key's flags go into server.extraArgs or gateway.extraArgs.
  source: ""

# Each entry keeps a directory current in another store: see docs/operations/mirror.md. Applies to all modes.
# Fence its target with `hay failover protect` first.
mirrors: []
#  - name: datasets
#    # Each Secret has the entry `token`. `caKey` names its entry with the CA certificate, unless that is publicly
#    # trusted. A side without `url` is this release.
#    source: {url: "https://paris.example", path: /datasets, secretName: mirror-source, caKey: ca.crt}
#    target: {path: /datasets, secretName: mirror-target}
#    # The rest is optional; these are the defaults. Flags for `hay sync`, such as [--delete, --max-delete=10%].
#    extraArgs: []
#    # Runs an idle pod with the profiles `source` and `target` instead of the mirror.
#    maintenance: false
#    # For the state file. The claim stays when the entry is removed.
#    storage: {size: 1Gi, className: "", existingClaim: ""}
#    # A comparison holds both listings in memory.
#    resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 2Gi}}
#    podLabels: {}
#    podAnnotations: {}
#    nodeSelector: {}
#    affinity: {}
#    tolerations: []

postgresql:
  # A Secret with the database's URL. If set, the metadata is in PostgreSQL and filers have no disks.
  # The chart installs no database. A URL without sslmode needs --insecure-no-tls in the extraArgs of server or filer.
  existingSecret: ""
  urlKey: url
  # Keep the metadata in the distributed mode, for a database such as CockroachDB; see docs/operations/databases.md.
  distributed: false
  # If a failover has lost commits, `continue` serves the older metadata and raises an alert. Empty for `refuse`,
  # which waits for `hay filer restored`.
  onLostCommits: ""
  # The Secret's entry with the CA certificate of the database, if it is not publicly trusted.
  caKey: ""

ingress:
  enabled: false
  className: ""
  host: ""
  tlsSecretName: ""
  # Added to the chart's annotations for ingress-nginx, which allow long and large transfers.
  annotations: {}

# Routes of the Gateway API, as an alternative to the Ingress.
# The Gateway must admit routes from this namespace, and have no body limit and no buffering.
httpRoute:
  enabled: false
  # The Gateways, such as [{name: public, namespace: gateways, sectionName: https}].
  parentRefs: []
  hostnames: []
  # With s3.enabled, the host names of a second route to the S3 API, such as s3.example.com and "*.s3.example.com".
  s3Hostnames: []
  # Limits an entire transfer, and 0s means no limit. Empty for a controller that does not support timeouts.
  requestTimeout: 0s
  # With gateway.tls, a ConfigMap with its CA as `ca.crt`, unless that is publicly trusted. Needs Gateway API 1.4.
  caConfigMap: ""
  annotations: {}

networkPolicy:
  enabled: true
  # NetworkPolicy peers that may reach the HTTP API and the metrics. An empty list allows all sources.
  httpFrom: []
  operationsFrom: []

# Backs up the metadata into the volumes.
backup:
  enabled: true
  schedule: "0 3 * * *"
  keep: 3d
  # If this Secret exists, the job uses its entry `token` instead of the first administrator's token.
  tokenSecret: administrator
  resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 512Mi}}

# serviceMonitor and rules need the Prometheus Operator. The dashboard is a ConfigMap for Grafana's sidecar.
monitoring:
  serviceMonitor: {enabled: false, labels: {}}
  rules: {enabled: false, labels: {}}
  dashboard: {enabled: false, labels: {grafana_dashboard: "1"}}
  # Writes a JSON line for every request to the standard output of the gateways or `server` pods.
  # See docs/operations/monitoring.md.
  accessLog: false
  # Requests that take this long are logged. Empty for 5s.
  slowRequest: ""
  traces:
    # The OTLP/HTTP collector for all roles, such as http://collector.monitoring:4318. Empty for no traces.
    # For credentials, set OTEL_EXPORTER_OTLP_HEADERS in the extraEnv of server, or of every role.
    endpoint: ""
    # The share of the requests without a `traceparent` header that are traced.
    sampleRatio: 0.01
