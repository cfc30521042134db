apiVersion: v2
name: millrace
description: A distributed cache for data in S3 and other under-stores, with a CSI driver
type: application
version: 0.1.0
kubeVersion: ">=1.28.0-0"
