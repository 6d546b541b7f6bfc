# An example Prometheus configuration for CurveFS. The alert rules depend on these job names.
global:
  scrape_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: curvefs-mds
    static_configs:
      - targets: [10.0.0.1:8304, 10.0.0.2:8304, 10.0.0.3:8304]
  - job_name: curvefs-metaserver
    static_configs:
      - targets: [10.0.0.1:8305, 10.0.0.2:8305, 10.0.0.3:8305]
  - job_name: curvefs-mount  # The mounts that have the option --metrics.
    static_configs:
      - targets: [10.0.1.1:9567]
