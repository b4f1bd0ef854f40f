# A Haystore cluster for five or more Kubernetes nodes. See docs/operations/kubernetes.md for the
# prerequisites (an image and the cluster key), monitoring and recovery.
#
#   kubectl apply -f deploy/kubernetes.yaml
#
# 3 masters, 3 filers, 5 volume servers with 2 replicas per volume, and 2 gateways. Pods of one role never
# share a node.
apiVersion: v1
kind: Namespace
metadata: {name: haystore}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: haystore, namespace: haystore}
data:
  # The members of the two Raft groups. The lists never change, because a replaced pod keeps its name.
  MASTERS: "master-0.master:7001,master-1.master:7001,master-2.master:7001"
  FILERS: "filer-0.filer:7003,filer-1.filer:7003,filer-2.filer:7003"
---
# DNS names for the pods. They must resolve before the pods are ready, so that masters and filers can find
# their peers and form their groups.
apiVersion: v1
kind: Service
metadata: {name: master, namespace: haystore}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: haystore, role: master}, ports: [{port: 7001}]}
---
apiVersion: v1
kind: Service
metadata: {name: volume-server, namespace: haystore}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: haystore, role: volume-server}, ports: [{port: 7002}]}
---
apiVersion: v1
kind: Service
metadata: {name: filer, namespace: haystore}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: haystore, role: filer}, ports: [{port: 7003}]}
---
# The client endpoint, plain HTTP. Put an Ingress with TLS in front of it for external clients.
apiVersion: v1
kind: Service
metadata: {name: gateway, namespace: haystore}
spec: {selector: {app: haystore, role: gateway}, ports: [{port: 8080}]}
---
# Internal traffic has no TLS yet, so only Haystore pods may reach the internal ports. Metrics (7100) and the
# HTTP API (8080) are open to all sources.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: haystore, namespace: haystore}
spec:
  podSelector: {matchLabels: {app: haystore}}
  ingress:
    - from: [{podSelector: {matchLabels: {app: haystore}}}]
    - ports: [{port: 7100}, {port: 8080}]
---
# A node drain may evict only one pod of each role at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: master, namespace: haystore}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: haystore, role: master}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: volume-server, namespace: haystore}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: haystore, role: volume-server}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: filer, namespace: haystore}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: haystore, role: filer}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: gateway, namespace: haystore}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: haystore, role: gateway}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: master, namespace: haystore}
spec:
  serviceName: master
  replicas: 3
  # Start all pods together: the group forms only when every member is running.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: haystore, role: master}}
  template:
    metadata: {labels: {app: haystore, role: master}}
    spec:
      securityContext: {runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: haystore, role: master}}}
      initContainers:
        # Files mounted from a Secret are group-readable, and hay refuses such a key. Copy it with mode 0600.
        - name: key
          image: haystore:latest
          command: ["install", "-m", "600", "/secret/cluster.key", "/key/cluster.key"]
          volumeMounts: [{name: secret, mountPath: /secret}, {name: key, mountPath: /key}]
      containers:
        - name: master
          image: haystore:latest
          command: ["hay", "master", "--dir=/data", "--cluster-key=/key/cluster.key", "--listen=0.0.0.0:7001", "--advertise=$(POD).master:7001", "--peers=$(MASTERS)", "--replicas=2", "--operations=0.0.0.0:7100", "--insecure-no-tls"]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          envFrom: [{configMapRef: {name: haystore}}]
          # Recovery after a crash can take a long time, and /healthz answers only afterwards.
          startupProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 5, failureThreshold: 1440}
          livenessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: 7100}, periodSeconds: 5, timeoutSeconds: 5}
          volumeMounts: [{name: data, mountPath: /data}, {name: key, mountPath: /key}]
      volumes: [{name: secret, secret: {secretName: cluster-key}}, {name: key, emptyDir: {medium: Memory}}]
  volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: volume-server, namespace: haystore}
spec:
  serviceName: volume-server
  replicas: 5
  minReadySeconds: 15
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: haystore, role: volume-server}}
  template:
    metadata: {labels: {app: haystore, role: volume-server}}
    spec:
      securityContext: {runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: haystore, role: volume-server}}}
      initContainers:
        - name: key
          image: haystore:latest
          command: ["install", "-m", "600", "/secret/cluster.key", "/key/cluster.key"]
          volumeMounts: [{name: secret, mountPath: /secret}, {name: key, mountPath: /key}]
      containers:
        - name: volume-server
          image: haystore:latest
          # Keep --free-space-reserve at 1/40 of `storage:` below; 50GiB is enough for any disk.
          # The server refuses writes when less than the reserve is free.
          command: ["hay", "volume-server", "--dir=/data", "--cluster-key=/key/cluster.key", "--listen=0.0.0.0:7002", "--advertise=$(POD).volume-server:7002", "--masters=$(MASTERS)", "--rack=$(NODE)", "--free-space-reserve=26GiB", "--operations=0.0.0.0:7100", "--insecure-no-tls"]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # The node name is the rack, so replicas go to different nodes. To spread them across zones,
            # run one StatefulSet per zone with --zone.
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          envFrom: [{configMapRef: {name: haystore}}]
          # Recovery after a crash can take a long time, and /healthz answers only afterwards.
          startupProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 5, failureThreshold: 1440}
          livenessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          # Not /readyz: it fails on a full server, which would block drains and rollouts.
          readinessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 5, timeoutSeconds: 5}
          volumeMounts: [{name: data, mountPath: /data}, {name: key, mountPath: /key}]
      volumes: [{name: secret, secret: {secretName: cluster-key}}, {name: key, emptyDir: {medium: Memory}}]
  volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Ti}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: filer, namespace: haystore}
spec:
  serviceName: filer
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: haystore, role: filer}}
  template:
    metadata: {labels: {app: haystore, role: filer}}
    spec:
      securityContext: {runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: haystore, role: filer}}}
      initContainers:
        - name: key
          image: haystore:latest
          command: ["install", "-m", "600", "/secret/cluster.key", "/key/cluster.key"]
          volumeMounts: [{name: secret, mountPath: /secret}, {name: key, mountPath: /key}]
      containers:
        - name: filer
          image: haystore:latest
          command: ["hay", "filer", "--dir=/data", "--cluster-key=/key/cluster.key", "--listen=0.0.0.0:7003", "--advertise=$(POD).filer:7003", "--masters=$(MASTERS)", "--peers=$(FILERS)", "--gateway=http://gateway:8080", "--operations=0.0.0.0:7100", "--insecure-no-tls"]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # Lets `hay` find the administrator's token under `kubectl exec`.
            - {name: HAY_CREDENTIALS, value: /data/credentials.toml}
          envFrom: [{configMapRef: {name: haystore}}]
          # Recovery after a crash can take a long time, and /healthz answers only afterwards.
          startupProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 5, failureThreshold: 1440}
          livenessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: 7100}, periodSeconds: 5, timeoutSeconds: 5}
          volumeMounts: [{name: data, mountPath: /data}, {name: key, mountPath: /key}]
      volumes: [{name: secret, secret: {secretName: cluster-key}}, {name: key, emptyDir: {medium: Memory}}]
  volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Gi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: gateway, namespace: haystore}
spec:
  replicas: 2
  selector: {matchLabels: {app: haystore, role: gateway}}
  template:
    metadata: {labels: {app: haystore, role: gateway}}
    spec:
      securityContext: {runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
      # Covers the 5 s preStop delay plus up to 30 s for requests in flight.
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: haystore, role: gateway}}}
      initContainers:
        - name: key
          image: haystore:latest
          command: ["install", "-m", "600", "/secret/cluster.key", "/key/cluster.key"]
          volumeMounts: [{name: secret, mountPath: /secret}, {name: key, mountPath: /key}]
      containers:
        - name: gateway
          image: haystore:latest
          command: ["hay", "gateway", "--cluster-key=/key/cluster.key", "--http=0.0.0.0:8080", "--masters=$(MASTERS)", "--filers=$(FILERS)", "--spill-dir=/spill", "--operations=0.0.0.0:7100", "--insecure-no-tls"]
          envFrom: [{configMapRef: {name: haystore}}]
          lifecycle: {preStop: {exec: {command: ["sleep", "5"]}}}
          livenessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          # Not /readyz: it returns 503 on all gateways while a filer or master restarts.
          readinessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 5, timeoutSeconds: 5}
          volumeMounts: [{name: spill, mountPath: /spill}, {name: key, mountPath: /key}]
      volumes: [{name: secret, secret: {secretName: cluster-key}}, {name: key, emptyDir: {medium: Memory}}, {name: spill, emptyDir: {}}]
