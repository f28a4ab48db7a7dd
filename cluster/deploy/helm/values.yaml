# Build cluster/deploy/Dockerfile and push it to your registry.
image: agora:0.1.0
imagePullSecrets: []
clusterDomain: cluster.local
# Empty: the default class.
storageClassName: ""
minPasswordLength: 8
# Null means true, or in an upgrade the setting that is installed.
shop:
  publicCatalog: null
  feedbackNeedsPurchase: null
  # An ISO 4217 code. Null means USD, or in an upgrade the currency that is installed.
  currency: null

# Each component reads ca.crt, tls.crt and tls.key from the Secret RELEASE-COMPONENT-tls, and the admin pod and
# the backups from RELEASE-admin-tls. secrets.sh prints them all.
# For a component with storage, run `agora add-node` after raising `replicas`, and `agora remove-node` before lowering it.
# Changing an installed `storage` takes further steps, which `helm upgrade` prints.
components:
  customer:
    replicas: 5
    storage: 20Gi
    resources: {requests: {cpu: 500m, memory: 1Gi}}
  product:
    replicas: 5
    storage: 20Gi
    resources: {requests: {cpu: 500m, memory: 1Gi}}
  financial:
    # Null means 3, or in an upgrade the number that is installed.
    replicas: null
    storage: 10Gi
    resources: {requests: {cpu: 100m, memory: 256Mi}}
  seller:
    replicas: 4
    serviceType: ClusterIP
    resources: {requests: {cpu: 250m, memory: 256Mi}}
  buyer:
    replicas: 4
    serviceType: ClusterIP
    resources: {requests: {cpu: 250m, memory: 256Mi}}

# A rollout replaces a group's next pod once all the others have been ready for this long. It must exceed the time
# for which peers may have a replaced pod's old address in their DNS cache.
minReadySeconds: 30

antiAffinity:
  # False lets a database's replicas share a machine, as in a test cluster.
  required: true
  topologyKey: kubernetes.io/hostname

# A Secret with tls.crt and tls.key for the frontends' public names.
publicTlsSecret: ""
# List your ingress here. Otherwise all its users share one rate limit and one login throttle.
trustedProxies: []
accessLog: false
approvalRate: 0.9
# TOML tables to append to the cluster file, such as [admission].
extraConfig: ""
# For every server, such as OTEL_EXPORTER_OTLP_ENDPOINT.
env: {}

backup:
  enabled: true
  schedule: "0 3 * * *"
  # How many backups to keep, counting those that you start yourself.
  keep: 14
  storage: 50Gi
