apiVersion: v2
name: cairn
description: An S3-compatible object store, as storage nodes and stateless gateways
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.25.0-0"
