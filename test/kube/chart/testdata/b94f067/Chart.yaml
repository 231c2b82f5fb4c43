apiVersion: v2
name: weir
description: Scales plain Deployments to and from zero, with no CRD, sidecar, mesh or quorum
type: application
version: 0.1.0
appVersion: "0.1.0"
kubeVersion: ">=1.27.0-0"
home: https://github.com/weir-run/weir
keywords: [serverless, functions, autoscaling, scale-to-zero, gateway, openfaas]
