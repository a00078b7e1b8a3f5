# src/docs/running/kubernetes.md says what each change does.

# The name of the nodes, with which the names of all other objects begin. The release's name, if empty. Set it if
# this chart is a dependency of another. Changing it later starts a new, empty cluster.
fullnameOverride: ""

# Build it from dist/Dockerfile, and push it to a registry that the cluster reaches.
image:
  repository: quorate
  # The chart's version, if empty.
  tag: ""
  pullSecrets: []

# Groups divide the keys. More than one need mode: cluster, and no Sentinel.
groups: 1
# The voters of each group: 1, 3, 5 or 7.
nodes: 3
# standalone for programs that expect one Redis, or Sentinels; cluster for libraries in cluster mode.
mode: standalone
# A Sentinel at port 7401 of each node.
sentinel: false

# Of each node. maxmemory follows from it: about a third.
memory: 2Gi
maxmemoryPolicy: noeviction
# A request without a limit, because a throttled leader misses heartbeats.
cpu: "1"
storage:
  size: 8Gi
  className: ""
# More settings of `quorate serve`.
settings:
  election-timeout-ms: 1000
  log-format: json

# Tells Helm that you have taken the steps before fewer groups, fewer nodes or less memory. A job verifies that.
shrink: false

# The ACL rules of each user. Passwords are drawn once, into the Secret RELEASE-users. admin, backup and shard
# are the chart's own.
users:
  default: "~* &* +@all -@admin +sentinel +role +config|get +client|list"
# Instead, a Secret with users.acl, admin-password, backup-password and shard-password.
usersSecret: ""

tls:
  # helm: drawn once, for ten years. cert-manager: it issues and renews them. secrets: you provide RELEASE-peer
  # and RELEASE-client, of two CAs, each with tls.crt, tls.key and ca.crt for *.RELEASE.NAMESPACE.svc. The second
  # also needs the name RELEASE-ready.NAMESPACE.svc.
  source: helm
  # For cert-manager: the issuer for the client port, which must provide ca.crt. Otherwise it gets a CA of its own.
  issuerRef: {}
  # accept also admits clients without TLS, whose passwords and data travel in the clear.
  clients: require

# The zones for the nodes, each with its priority for the leader, such as {eu-1a: 2, eu-1b: 1, eu-1c: 0}.
# Otherwise nodes spread over any zones, as far as possible.
zones: {}
# For how long DNS may give the old address of a pod. With zones, a restarted node does not take over earlier.
dnsCacheSeconds: 30
# For the full names in the client certificate.
clusterDomain: cluster.local
# Whether nodes of one group may share a machine, as on a laptop.
sharedMachines: false
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
# Overrides podAnnotations for the pods of jobs. A job with a sidecar may never end, so turn that off here, for
# example with {sidecar.istio.io/inject: "false"}.
jobAnnotations: {}
# Merged over runAsNonRoot and the runtime's seccomp profile.
podSecurityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000}
# Leaves out those three ids, which OpenShift chooses itself.
openShift: false
# The time that a node gets to stop. It is at least 15 seconds more than settings.drain-ms.
terminationGracePeriodSeconds: 30

# Lets evictions take one node of a group at a time.
disruptionBudget: true

networkPolicy:
  enabled: true
  # Who reaches the client and Sentinel ports, and who the page and the metrics.
  clients: [{podSelector: {}}]
  monitors: [{namespaceSelector: {}}]

# For the Prometheus operator. The alerts cover all releases, so one of them needs to have them.
monitoring:
  podMonitor: false
  alerts: false
  labels: {}

backup:
  # Such as "17 * * * *".
  schedule: ""
  # A directory of rclone for this release alone, such as s3:bucket/q.
  to: ""
  keep: 24
  # A job that takes longer fails, so that the next one can start.
  timeoutSeconds: 3600
  # A Secret with rclone's variables, such as RCLONE_CONFIG_S3_TYPE. The restore uses it too.
  secret: ""

# For a new release: the backup to start from, such as s3:bucket/q/20270101T001700Z.
restoreFrom: ""
