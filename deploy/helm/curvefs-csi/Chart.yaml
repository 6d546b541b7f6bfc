apiVersion: v2
name: curvefs-csi
description: The CSI driver of CurveFS
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.27.0-0"
