// Package mounter keeps the mounts of one Kubernetes node. It runs in a pod of its own,
// so that the CSI plugin can be restarted and upgraded while pods read.
//
// Each volume of each pod has one process, `millrace mount`. That mounts in the mounter's
// data directory, and the mounter binds the mount to the target that the kubelet named.
//
// That process is a supervisor, and replaces its serving child by itself.
// When it dies too, a new one is started, and its mount is bound over the dead
// one, from where the kernel propagates it into the containers. Programs wait meanwhile
// instead of failing; connection.go and standin.go say how.
//
// In an upgrade two mounters overlap. The old one retires, and the new one's processes take over the
// connections of its mounts (successor.go).
//
// Invariants:
//   - A dead mount stays below its successor until the volume is unpublished, because
//     mounts reach a container only through the mount that it was started with.
//   - A volume is on record before its target is mounted, and until all else is removed.
//     A mounter that starts brings back the volumes whose targets are still mounted.
//   - The mounter never looks into a mount, so no mount can make it hang, and it removes
//     no tree that may hold one.
//   - A mounter may stay at its version until the node is drained, so the protocol between it
//     and the plugin (protocol.go) only ever grows.
package mounter
