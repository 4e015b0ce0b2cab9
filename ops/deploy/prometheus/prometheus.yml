# Prometheus configuration for a cluster or a single node. `/metrics` needs no token, and exposes no twin data or secrets. On non-loopback
# addresses a node serves TLS with the cluster's own CA: copy `ca.pem` from any node's data directory.
# List every node, since only the active one reports twinmesh_losses_survived. Use one job per cluster, such as `twinmesh-south` for a second one.
scrape_configs:
  - job_name: twinmesh
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/twinmesh-ca.pem
      server_name: twinmesh-node
    static_configs:
      - targets: ["node-1.example:8080", "node-2.example:8080", "node-3.example:8080"]
rule_files:
  - alerts.yml
