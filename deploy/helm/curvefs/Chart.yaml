apiVersion: v2
name: curvefs
description: A CurveFS cluster with etcd, MDS and metaservers, secured by mutual TLS
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.27.0-0"
