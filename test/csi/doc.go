// Package csi tests the CSI driver as Kubernetes uses it: the plugin, the mounter and a
// cluster are processes, and the mounts are real. test/k8s adds Kubernetes itself.
package csi
