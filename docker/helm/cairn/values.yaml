# The chart creates a StatefulSet of storage nodes, a Deployment of gateways behind the Service RELEASE-s3, disruption
# budgets that allow one eviction of each kind at a time, and a NetworkPolicy. It creates no Ingress and no secrets.
# Every pod has a writable /tmp. `helm uninstall` leaves the volumes.
#
# The Deployment RELEASE-rollout updates the storage pods, one at a time and only while the others are ready. Its Role
# lets it read and evict those pods. It uses the gateways' nodeSelector and tolerations.
#
# A storage pod is ready once its metadata replicas have caught up; the chunks that it missed follow in the background.
# With a metadata voter on a failed disk, it stays unready until the voter has moved. A gateway exits if it finds no
# cluster within 30 seconds, so it may restart while the first volumes are provisioned.

image:
  # Required: where you pushed the image of docker/Dockerfile.
  repository: ""
  # The chart's appVersion if empty.
  tag: ""
  pullSecrets: []

# Required: a Secret with CAIRN_CLUSTER_SECRET, CAIRN_MASTER_KEY, CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY.
# Its other keys become variables, too.
existingSecret: ""

# Settings of all processes, as variables: {CAIRN_REGION: eu-1}. A list is joined with commas.
# A change to one in files/gateway-settings.txt restarts only the gateways, unless its value has a $(REFERENCE).
env:
  CAIRN_LOG_FORMAT: json

# Buckets, users, groups, keys and policies that the gateways create when they start, as the text of a declared-state
# file: --set-file state=state.toml. A `secret_env` in it names a key of existingSecret. A change restarts the gateways.
# Write policies inline. If the file is invalid, the new gateway logs why and exits, and the old ones keep serving.
state: ""

ports:
  s3: 9000
  rpc: 9001
  # Scrape this port of storage and gateway pods as the job `cairn`, and list the scraper in networkPolicy.metricsFrom.
  metrics: 9100

storage:
  # Drain and remove the last node before lowering this.
  replicas: 3
  # The volumes of each node. Kubernetes lets none of these three change later.
  disks: 1
  size: 100Gi
  # Choose a class of local disks, because Cairn provides its own redundancy.
  storageClass: ""
  # No two nodes share a value of this label. If empty, all copies may be on one machine.
  topologyKey: kubernetes.io/hostname
  # Without a memory limit or CAIRN_MEMORY, a busy pod may take half of its machine's RAM. So may a gateway.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
  nodeSelector: {}
  tolerations: []

gateway:
  replicas: 2
  serviceType: ClusterIP
  # A Secret of type kubernetes.io/tls. Without one, S3 is served in the clear.
  tlsSecret: ""
  resources:
    requests: {cpu: 500m, memory: 1Gi}
  nodeSelector: {}
  tolerations: []

# A CronJob that runs `cairn backup`. Keep a copy of backup.key outside Kubernetes. To back up to the claim `backups`:
#
#     (umask 077; set -C; openssl rand -hex 32 > backup.key)
#     kubectl create secret generic cairn-backup --from-file backup.key
#     helm upgrade cairn docker/helm/cairn --reuse-values --set 'backup.schedule=0 3 * * *' \
#       --set 'backup.existingSecret=cairn-backup,backup.existingClaim=backups,backup.prune={--keep-last=7}'
#     kubectl create job first-backup --from cronjob/cairn-backup
backup:
  # A cron schedule in UTC, such as "0 3 * * *". No CronJob is created without a schedule and a destination.
  schedule: ""
  # A Secret with the entry backup.key and, for S3, CAIRN_BACKUP_ACCESS_KEY and CAIRN_BACKUP_SECRET_KEY.
  # Its entries are mounted in /secret.
  existingSecret: ""
  # Either s3://BUCKET/PREFIX and the URL of its store, or a PersistentVolumeClaim.
  destination: ""
  s3Endpoint: ""
  existingClaim: ""
  # Flags of `cairn backup prune`, which runs after each complete backup: [--keep-last=7]. Nothing is pruned if empty.
  prune: []
  # The gateways' URL. Required with gateway.tlsSecret, because it must match the certificate.
  endpoint: ""
  # More variables, such as {CAIRN_CA: /secret/ca.crt}.
  env: {}
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  nodeSelector: {}
  tolerations: []

# Only the release's pods can reach the internal port. Egress is unrestricted.
networkPolicy:
  enabled: true
  # Peers, as in a NetworkPolicy's `from`, that may reach S3. Everybody if empty.
  s3From: []
  # Peers that may read metrics. Nobody if empty.
  metricsFrom: []
