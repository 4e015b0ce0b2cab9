image:
  # Required. Build the image from ops/deploy/Dockerfile, and push it to your registry.
  repository: ""
  # By default the chart's version.
  tag: ""
  pullSecrets: []

# 3 to 16. Three nodes vote, and further ones are spares or serve further cells.
replicas: 3
# An upgrade restarts no pod: each gets the new settings when you delete it. For repairing a pod that is down.
manualRestarts: false
# The time for the Job before an upgrade. Keep it below Helm's --timeout, or the Job goes on removing nodes after Helm has given up.
prepareSeconds: 290

# The node's --memory. Keep the container's memory well above it, for requests, queries and behaviours.
memory: 1GiB
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

storage:
  size: 20Gi
  # By default the Kubernetes cluster's default class.
  className: ""

# A Secret of your own with the keys `admin.token`, `ca.crt`, `tls.crt` and `tls.key`. Without it, the first install generates one.
# Tools that only render the chart, such as Argo CD, need it: they would generate new secrets each time.
existingSecret: ""
# Further DNS names for the generated certificate, such as that of the load balancer.
tlsNames: []

# The Service for the REST API, the console and MQTT, which any node answers.
service:
  type: ClusterIP
  annotations: {}
mqtt: false
# A Service for MQTT alone, by TCP and UDP.
mqttService:
  type: ClusterIP
  annotations: {}

# A Service for each node, with UDP and TCP, since a gateway must be able to choose the active node.
gateways:
  type: LoadBalancer
  annotations: {}
  # Gateways outside Kubernetes reach each node as POD.DOMAIN. Several cells need this, because nodes redirect gateways by name.
  domain: ""

# A CronJob, which exists only with a destination.
backup:
  # s3://bucket/prefix, or a folder below /backup, where the PersistentVolumeClaim `claim` is mounted.
  destination: ""
  claim: ""
  schedule: "30 2 * * *"
  keep: 14
  # Further variables of `twinctl backup`, such as AWS_SECRET_ACCESS_KEY from a Secret.
  env: []

# Further variables of `twind serve`, such as TWIND_SINK_HOSTS, or TWIND_STATE_KEY from a Secret.
env: []
podAnnotations: {}
nodeSelector: {}
tolerations: []
# By default no two nodes share a machine.
affinity: {}
