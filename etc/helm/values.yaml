# docs/kubernetes.md leads through these values.

# The image that you built from the Dockerfile. Repository and tag are required.
image:
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The under-stores, each by a name of your choice:
#
#   datasets:
#     path: /datasets               # in the namespace; by default /NAME
#     uri: s3://bucket/prefix
#     options: {region: eu-west-1}  # those of docs/ufs.md
#     secret: datasets-keys         # has AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
#     # For any other Secret, say which option gets which of its keys:
#     secretKeys: {credentials_file: credentials, sse_c_key_env: encryption-key}
#     # For file:///DIR, the volume that masters and workers mount at DIR:
#     volume: {nfs: {server: filer, path: /export}}
#   scratch: {uri: "native:", options: {copies: 3}} # lies in worker.storage
underStores: {}

# Further keys of docs/reference/configuration.md for all roles, such as `cluster.log_level: debug`.
config: {}

clusterDomain: cluster.local

# Masters and workers run as this account. Annotate it to give them a role of your cloud.
serviceAccount:
  annotations: {}

# master, worker, gateway and node are system-node-critical by default. The kubelet evicts no
# critical pod, and stops them last when the node shuts down, so that other pods can still save
# their checkpoints. The remaining pods get a class of the chart's own, with this value. The
# priorityClassName of a component wins over all of this.
priority:
  value: 1000000
  className: "" # an existing class for all pods but those of node, in place of both

# Of all containers but the mounter, which is privileged. The user is root, without any
# capability, because the kubelet gives host paths and private files of Secrets to root.
# With a file:// under-store, masters and workers also get CHOWN, DAC_OVERRIDE and FOWNER, by
# which they read and write the files of other users.
securityContext:
  runAsUser: 0
  runAsGroup: 0
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}

# master, worker, gateway, node, controller and certs also take nodeSelector, tolerations,
# affinity, topologySpreadConstraints, podLabels, podAnnotations and env.

master:
  replicas: 3
  # How many masters the first installation had. Set it before you change replicas.
  founders: 0
  storage: {size: 8Gi, className: ""}
  # "required" puts no two masters on one node. With fewer nodes, use "preferred".
  antiAffinity: required
  minReadySeconds: 10
  priorityClassName: "" # see priority
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 4Gi}

worker:
  kind: DaemonSet # or StatefulSet
  # The cache directories of each worker. Each has a size, and a medium: ssd, hdd or memory.
  # Disks are a hostPath in a DaemonSet, and a claim of className in a StatefulSet. Memory
  # counts towards the pod's, so add it to resources. options are those of [[worker.tier]].
  # On a hostPath, free_share is 0.2 by default, which keeps the kubelet from evicting pods.
  tiers:
    - {medium: ssd, size: 100Gi, hostPath: /var/cache/millrace}
  # The worker's ID and the bytes of native and write-back files: below hostPath in a DaemonSet, and on a claim
  # of size and className in a StatefulSet. It is not a cache. With another hostPath or kind,
  # all workers start empty.
  storage: {hostPath: /var/lib/millrace, size: 20Gi, className: ""}
  # For a StatefulSet.
  replicas: 3
  antiAffinity: preferred
  minReadySeconds: 10
  priorityClassName: "" # see priority
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
  # No limit, because the kernel's pages of cached files would count towards it.
  resources:
    requests: {cpu: 500m, memory: 1Gi}

gateway:
  enabled: true
  # A Secret whose key `credentials` has the keys of S3 clients, as ~/.aws/credentials does.
  # Where security is required, they have the grants of everyone, and S3 is offered without it too.
  credentialsSecret: ""
  # Where security is not required, this offers WebHDFS, through which every pod may then read.
  # Otherwise it is always offered, to the holders of tokens.
  webhdfs: false
  # A gateway that restarts cuts its connections, so by default no upgrade restarts it.
  updateStrategy: OnDelete
  priorityClassName: "" # see priority
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
  resources:
    requests: {cpu: 50m, memory: 256Mi}

csi:
  enabled: true
  driverName: millrace.csi # each release in a cluster needs its own
  kubeletDir: /var/lib/kubelet
  # What the pods of a namespace may mount as an inline volume or by a shared class, such as
  # {namespace: training, level: read, path: /datasets}. The level is read or write.
  grants: []
  # The same for all namespaces.
  inline:
    paths: []
    writable: false
  # The classes of dynamic volumes, by name:
  #
  #   checkpoints: {path: /results/volumes, reclaimPolicy: Delete, mountOptions: [uid=1000]}
  #   images: {path: /datasets/images, shared: true}
  storageClasses: {}

# The CSI plugin and the mounter on each node.
node:
  priorityClassName: system-node-critical
  tolerations:
    - operator: Exists
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 256Mi}
  # Upgrades replace the mounters under running pods. It needs Linux 6.9 on all nodes.
  liveUpgrade: false
  # For all mounts of a node together. At a limit, the kernel might kill them all.
  mounterResources:
    requests: {cpu: 250m, memory: 512Mi}

# The CSI controller. It runs if there are storage classes.
controller:
  provisionerImage: registry.k8s.io/sig-storage/csi-provisioner:v5.1.0
  resources:
    requests: {cpu: 10m, memory: 64Mi}
    limits: {memory: 512Mi}

# The pod that makes and renews the certificates, unless security names another source.
certs:
  resources:
    requests: {cpu: 1m, memory: 32Mi}
    limits: {memory: 256Mi}

security:
  # With permissive or off, every pod that reaches a port is an administrator.
  mode: required
  # A Secret with the files of `millrace certs issue master,worker,gateway,client,admin millrace`.
  secret: ""
  certManager:
    enabled: false
    issuerRef: {} # an issuer that provides ca.crt; by default the chart makes an authority
  # Grants for users, such as {name: ann, level: read, path: /datasets}.
  grants: []

monitoring:
  serviceMonitor: false
  alerts: false # a PrometheusRule
  labels: {} # by which your Prometheus selects these two
  dashboard: false # a ConfigMap for Grafana's sidecar
  dashboardLabels: {grafana_dashboard: "1"}
