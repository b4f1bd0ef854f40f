# A Haystore cluster for five or more nodes. It needs an image and the Secret cluster-key; see
# docs/operations/kubernetes.md. Generated from deploy/helm by scripts/render-manifest.sh.
apiVersion: v1
kind: Namespace
metadata: {name: haystore}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: haystore, namespace: "haystore", labels: {app: haystore}}
spec:
  podSelector: {matchLabels: {app: haystore}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {app: haystore}}}]
    - ports: [{port: 8080}]
    - ports: [{port: 7100}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: master, namespace: "haystore", labels: {app: haystore, role: master}}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: haystore, role: master}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: volume-server, namespace: "haystore", labels: {app: haystore, role: volume-server}}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: haystore, role: volume-server}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: filer, namespace: "haystore", labels: {app: haystore, role: filer}}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: haystore, role: filer}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: gateway, namespace: "haystore", labels: {app: haystore, role: gateway}}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: haystore, role: gateway}}}
---
apiVersion: v1
kind: Service
metadata: {name: filer, namespace: "haystore", labels: {app: haystore, role: filer}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: haystore, role: filer}
  ports:
    - {name: grpc, port: 7003}
    - {name: operations, port: 7100}
---
apiVersion: v1
kind: Service
metadata:
  name: gateway
  namespace: "haystore"
  labels: {app: haystore, role: gateway}
spec:
  type: ClusterIP
  selector: {app: haystore, role: gateway}
  ports: [{port: 8080, targetPort: 8080}]
---
apiVersion: v1
kind: Service
metadata: {name: master, namespace: "haystore", labels: {app: haystore, role: master}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: haystore, role: master}
  ports:
    - {name: grpc, port: 7001}
    - {name: operations, port: 7100}
---
apiVersion: v1
kind: Service
metadata: {name: volume-server, namespace: "haystore", labels: {app: haystore, role: volume-server}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: haystore, role: volume-server}
  ports:
    - {name: grpc, port: 7002}
    - {name: operations, port: 7100}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: gateway, namespace: "haystore", labels: {app: haystore, role: gateway}}
spec:
  replicas: 2
  minReadySeconds: 5
  strategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}
  selector: {matchLabels: {app: haystore, role: gateway}}
  template:
    metadata:
      labels: {app: haystore, role: gateway}
      annotations: {"kubectl.kubernetes.io/default-container":"gateway"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      dnsConfig:
        options: [{name: ndots, value: "2"}, {name: timeout, value: "1"}, {name: attempts, value: "3"}]
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: haystore, role: gateway}}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector: {matchLabels: {app: haystore, role: gateway}}
      containers:
        - name: gateway
          image: "haystore:latest"
          imagePullPolicy: IfNotPresent
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          command: ["hay","gateway","--operations=0.0.0.0:7100","--http=0.0.0.0:8080","--cluster-key=/cluster-key/cluster.key","--insecure-no-tls","--masters=master-0.master:7001,master-1.master:7001,master-2.master:7001","--filers=filer-0.filer:7003,filer-1.filer:7003,filer-2.filer:7003","--spill-dir=/spill","--allow-plain-http"]
          resources: {"limits":{"memory":"2Gi"},"requests":{"cpu":"100m","memory":"256Mi"}}
          ports:
            - {"containerPort":8080,"name":"http"}
            - {"containerPort":7100,"name":"operations"}
          volumeMounts:
            - {"mountPath":"/cluster-key","name":"cluster-key","readOnly":true}
            - {"mountPath":"/spill","name":"spill"}
            - {"mountPath":"/tmp","name":"tmp"}
          startupProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 3600}
          livenessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: "/readyz?for=traffic", port: 7100}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 2}
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
      volumes:
        - {"name":"cluster-key","secret":{"defaultMode":288,"items":[{"key":"cluster.key","path":"cluster.key"}],"secretName":"cluster-key"}}
        - {"emptyDir":{},"name":"spill"}
        - {"emptyDir":{},"name":"tmp"}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: filer, namespace: "haystore", labels: {app: haystore, role: filer}}
spec:
  serviceName: filer
  replicas: 3
  minReadySeconds: 5
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector: {matchLabels: {app: haystore, role: filer}}
  template:
    metadata:
      labels: {app: haystore, role: filer}
      annotations: {"haystore/protocol":"1","haystore/template":"899455fc4fbd2203","kubectl.kubernetes.io/default-container":"filer"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      dnsConfig:
        options: [{name: ndots, value: "2"}, {name: timeout, value: "1"}, {name: attempts, value: "3"}]
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: haystore, role: filer}}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: haystore
                role: filer
            topologyKey: kubernetes.io/hostname
      containers:
        - name: filer
          image: "haystore:latest"
          imagePullPolicy: IfNotPresent
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          command: ["hay","filer","--operations=0.0.0.0:7100","--dir=/data","--listen=0.0.0.0:7003","--advertise=$(POD).filer:7003","--cluster-key=/cluster-key/cluster.key","--insecure-no-tls","--masters=master-0.master:7001,master-1.master:7001,master-2.master:7001","--gateway=http://gateway:8080","--peers=filer-0.filer:7003,filer-1.filer:7003,filer-2.filer:7003"]
          resources: {"limits":{"memory":"2Gi"},"requests":{"cpu":"100m","memory":"512Mi"}}
          env:
            - {"name":"POD","valueFrom":{"fieldRef":{"fieldPath":"metadata.name"}}}
            - {"name":"HAY_CREDENTIALS","value":"/data/credentials.toml"}
          ports:
            - {"containerPort":7003,"name":"grpc"}
            - {"containerPort":7100,"name":"operations"}
          volumeMounts:
            - {"mountPath":"/cluster-key","name":"cluster-key","readOnly":true}
            - {"mountPath":"/data","name":"data"}
            - {"mountPath":"/tmp","name":"tmp"}
          startupProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 3600}
          livenessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: "/readyz", port: 7100}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 5}
      volumes:
        - {"name":"cluster-key","secret":{"defaultMode":288,"items":[{"key":"cluster.key","path":"cluster.key"}],"secretName":"cluster-key"}}
        - {"emptyDir":{},"name":"tmp"}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: "100Gi"}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: master, namespace: "haystore", labels: {app: haystore, role: master}}
spec:
  serviceName: master
  replicas: 3
  minReadySeconds: 5
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector: {matchLabels: {app: haystore, role: master}}
  template:
    metadata:
      labels: {app: haystore, role: master}
      annotations: {"haystore/protocol":"1","haystore/template":"4d78079241e62b66","kubectl.kubernetes.io/default-container":"master"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      dnsConfig:
        options: [{name: ndots, value: "2"}, {name: timeout, value: "1"}, {name: attempts, value: "3"}]
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: haystore, role: master}}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: haystore
                role: master
            topologyKey: kubernetes.io/hostname
      containers:
        - name: master
          image: "haystore:latest"
          imagePullPolicy: IfNotPresent
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          command: ["hay","master","--operations=0.0.0.0:7100","--dir=/data","--listen=0.0.0.0:7001","--advertise=$(POD).master:7001","--cluster-key=/cluster-key/cluster.key","--insecure-no-tls","--peers=master-0.master:7001,master-1.master:7001,master-2.master:7001","--replicas=2"]
          resources: {"limits":{"memory":"1Gi"},"requests":{"cpu":"100m","memory":"128Mi"}}
          env:
            - {"name":"POD","valueFrom":{"fieldRef":{"fieldPath":"metadata.name"}}}
          ports:
            - {"containerPort":7001,"name":"grpc"}
            - {"containerPort":7100,"name":"operations"}
          volumeMounts:
            - {"mountPath":"/cluster-key","name":"cluster-key","readOnly":true}
            - {"mountPath":"/data","name":"data"}
            - {"mountPath":"/tmp","name":"tmp"}
          startupProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 3600}
          livenessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: "/readyz", port: 7100}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 5}
      volumes:
        - {"name":"cluster-key","secret":{"defaultMode":288,"items":[{"key":"cluster.key","path":"cluster.key"}],"secretName":"cluster-key"}}
        - {"emptyDir":{},"name":"tmp"}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: "10Gi"}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: volume-server, namespace: "haystore", labels: {app: haystore, role: volume-server}}
spec:
  serviceName: volume-server
  replicas: 5
  minReadySeconds: 5
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector: {matchLabels: {app: haystore, role: volume-server}}
  template:
    metadata:
      labels: {app: haystore, role: volume-server}
      annotations: {"haystore/protocol":"1","haystore/template":"4571b22ca3b0b3e1","kubectl.kubernetes.io/default-container":"volume-server"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      dnsConfig:
        options: [{name: ndots, value: "2"}, {name: timeout, value: "1"}, {name: attempts, value: "3"}]
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: haystore, role: volume-server}}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: haystore
                role: volume-server
            topologyKey: kubernetes.io/hostname
      containers:
        - name: volume-server
          image: "haystore:latest"
          imagePullPolicy: IfNotPresent
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          command: ["hay","volume-server","--operations=0.0.0.0:7100","--dir=/data","--listen=0.0.0.0:7002","--advertise=$(POD).volume-server:7002","--cluster-key=/cluster-key/cluster.key","--insecure-no-tls","--masters=master-0.master:7001,master-1.master:7001,master-2.master:7001","--rack=$(NODE)"]
          resources: {"limits":{"memory":"2Gi"},"requests":{"cpu":"100m","memory":"256Mi"}}
          env:
            - {"name":"POD","valueFrom":{"fieldRef":{"fieldPath":"metadata.name"}}}
            - {"name":"NODE","valueFrom":{"fieldRef":{"fieldPath":"spec.nodeName"}}}
            - {"name":"HAY_HOST","valueFrom":{"fieldRef":{"fieldPath":"spec.nodeName"}}}
            - {"name":"HAY_ZONE","valueFrom":{"fieldRef":{"fieldPath":"metadata.labels['topology.kubernetes.io/zone']"}}}
            - {"name":"HAY_FREE_SPACE_RESERVE","value":"26214MiB"}
          ports:
            - {"containerPort":7002,"name":"grpc"}
            - {"containerPort":7100,"name":"operations"}
          volumeMounts:
            - {"mountPath":"/cluster-key","name":"cluster-key","readOnly":true}
            - {"mountPath":"/data","name":"data"}
            - {"mountPath":"/tmp","name":"tmp"}
          startupProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 3600}
          livenessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: "/readyz?for=reads", port: 7100}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 5}
      volumes:
        - {"name":"cluster-key","secret":{"defaultMode":288,"items":[{"key":"cluster.key","path":"cluster.key"}],"secretName":"cluster-key"}}
        - {"emptyDir":{},"name":"tmp"}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: "1Ti"}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: backup, namespace: "haystore", labels: {app: haystore}}
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 21600
      template:
        metadata: {labels: {app: haystore-backup}}
        spec:
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          dnsConfig:
            options: [{name: ndots, value: "2"}, {name: timeout, value: "1"}, {name: attempts, value: "3"}]
          restartPolicy: Never
          containers:
            - name: backup
              image: "haystore:latest"
              imagePullPolicy: IfNotPresent
              securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
              command: ["sh","-c","set -e; [ -n \"$HAY_TOKEN\" ] || HAY_TOKEN=$(hay cluster first-token /cluster-key/cluster.key); export HAY_TOKEN; exec \"$@\"","sh","hay","filer","backup","--into-volumes","--keep=3d"]
              resources: {"limits":{"memory":"512Mi"},"requests":{"cpu":"50m","memory":"64Mi"}}
              env:
                - {"name":"HAY_SERVER","value":"http://gateway:8080"}
                - {"name":"HAY_TOKEN","valueFrom":{"secretKeyRef":{"key":"token","name":"administrator","optional":true}}}
              volumeMounts:
                - {"mountPath":"/cluster-key","name":"cluster-key","readOnly":true}
          volumes:
            - {"name":"cluster-key","secret":{"defaultMode":288,"items":[{"key":"cluster.key","path":"cluster.key"}],"secretName":"cluster-key"}}
