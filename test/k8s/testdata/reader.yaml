# A pod that compares every byte of a volume with the originals, again and again, and ends
# at the first error. The test fills in the words in capitals.
apiVersion: v1
kind: Pod
metadata: {name: NAME, labels: {app: reader}}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000}
  containers:
    - name: reader
      image: busybox:1.37
      workingDir: /originals
      command:
        - sh
        - -ec
        - |
          set -o pipefail
          while true; do
            for f in */*; do dd if="/data/$f" bs=1M status=none FLAGS | cmp - "$f"; done
            echo epoch
          done
      resources: {requests: {cpu: 100m}, limits: {cpu: 200m}}
      volumeMounts:
        - {name: data, mountPath: /data, mountPropagation: HostToContainer}
        - {name: originals, mountPath: /originals}
  volumes:
    - {name: data, VOLUME}
    - {name: originals, hostPath: {path: /var/lib/originals}}
