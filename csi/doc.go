// Package csi is the driver for the Container Storage Interface, by which Kubernetes
// gives pods directories of the namespace as volumes.
//
// The Controller makes and deletes the directories of dynamic volumes. The Node checks
// what the kubelet asks for and passes it on to the mounter (csi/mounter), which is
// another process and owns the mounts.
//
// Invariants:
//   - The plugin keeps no state and serves no mount, so it may be killed at any time.
//   - Every call may be repeated.
//   - DeleteVolume removes only a directory that CreateVolume made.
//   - An inline volume or one of a shared class, which any author of a pod can ask for, gets no
//     more than the Grants of the pod's namespace.
package csi
