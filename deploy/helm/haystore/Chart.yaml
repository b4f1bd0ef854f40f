apiVersion: v2
name: haystore
description: A distributed, content-addressed, multi-tenant file store
type: application
version: 0.5.0
appVersion: "0.5.0"
kubeVersion: ">=1.27.0-0"
