# What docs/kubernetes.md leaves at its default.
image: {tag: 20260101, pullSecrets: [{name: registry}]}
underStores:
  hadoop:
    path: "/with space: 100%"
    uri: hdfs://namenode/data
    options: {principal: millrace@EXAMPLE.COM, max_bandwidth: 100000000}
    secret: kerberos
    secretKeys: {keytab: keytab, krb5_conf: krb5.conf}
  filer:
    uri: file:///mnt/filer
    volume: {nfs: {server: filer, path: /export}}
config: {cluster.log_level: debug, fuse.listed_nodes: 2000000, client.short_circuit: false}
serviceAccount: {annotations: {example.com/role: reader}}
priority: {className: system-cluster-critical}
master:
  replicas: 5
  founders: 3
  storage: {className: fast}
  podLabels: {team: data}
  podAnnotations: {example.com/note: "yes"}
worker:
  storage: {hostPath: /disk2}
  nodeSelector: {topology.kubernetes.io/zone: a}
  env: [{name: AWS_REGION, value: eu-west-1}]
  tiers:
    - {medium: memory, size: 8Gi}
    - {medium: hdd, size: 4T, hostPath: /disk, options: {free_share: 0.05, open_files: 1000000}}
gateway: {credentialsSecret: s3-clients, updateStrategy: RollingUpdate}
csi:
  kubeletDir: /var/lib/k0s/kubelet
  inline: {paths: [/public]}
  grants: [{namespace: 2026, level: write, path: "/with space: 100%"}]
  storageClasses:
    images: {path: /datasets/images, shared: true, mountOptions: [uid=1000]}
security: {certManager: {enabled: true}}
