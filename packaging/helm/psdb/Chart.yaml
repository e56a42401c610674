apiVersion: v2
name: psdb
description: A sharded, replicated document database that speaks the MongoDB wire protocol
type: application
version: 0.1.0
appVersion: "0.1.0"
kubeVersion: ">=1.25.0-0"
