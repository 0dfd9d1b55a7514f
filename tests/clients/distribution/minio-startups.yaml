# Equivalents of public start-ups of MinIO, with other keys and bucket names. The sample is three well-known projects, and
# every complete container start-up among the 24 results of two code searches, one for compose files and one for CI scripts.
# A result whose repository the search did not report is named after its rank.
#
# keys:    `root` (the default) sets MINIO_ROOT_USER and its password, `deprecated` MINIO_ACCESS_KEY and its secret.
# check:   `live` is curl on the liveness path, `mc` is `mc ready local`, and the default is the image's check.
# mount:   a directory that Docker creates for root.
# change:  the edit without which the start-up fails with `symptom`.
milvus-io/milvus: {command: minio server /minio_data, keys: deprecated, mount: /minio_data, check: live}
laravel/sail: {command: "minio server /data/minio --console-address :8900", mount: /data/minio, check: live}
grafana/loki:
  entrypoint: [sh, -euc, mkdir -p /data/logs && mkdir -p /data/rules && minio server /data]
  environment: {MINIO_PROMETHEUS_AUTH_TYPE: public, MINIO_UPDATE: "off"}
  keys: deprecated
  mount: /data
  check: live
  buckets: [logs, rules]
pcrockett/backup: {command: "server /data --console-address :9001"}
maxxborer/docs: {command: server /data, environment: {MINIO_DOMAIN: s3.example.org}, keys: deprecated, mount: /data, check: live}
nethish/experiments: {command: "server /data --console-address :9001", mount: /data}
# Bitnami's image, without a command. Its check passes shell syntax to curl, which treats it as more URLs; that part is omitted.
compose-5: {environment: {MINIO_DEFAULT_BUCKETS: uploads}, check: live, buckets: [uploads]}
compose-6: {command: "server --console-address :9091 --address :9090 /data", port: 9090, check: live}
compose-7: {command: server --compat /data, keys: deprecated, mount: /data, check: live}
compose-8: {command: "server /data --console-address :9001", mount: /data, check: mc}
compose-10: {command: "server /data --console-address :9090", check: live}
# The original's keys are in an environment file that was not available.
compose-11:
  entrypoint: [/bin/sh, -c, "mkdir -p /data/$BUCKET && exec /usr/bin/docker-entrypoint.sh minio server --console-address :9001 /data"]
  environment: {BUCKET: uploads, MINIO_HTTP_TRACE: /dev/stderr}
  check: live
  buckets: [uploads]
compose-12:
  command: "server --console-address :9001 --address :9000 /data"
  keys: none
  check: mc
  symptom: InvalidAccessKeyId
  change: {keys: root}
pabloaledo/fusion-fuzzer:
  command: "server /data --console-address :9001"
  keys: none
  symptom: InvalidAccessKeyId
  change: {keys: root}
arangodb/release-test-automation: {command: "server /data --console-address :9001", mount: /data}
locationtech/geotrellis: {command: server /data, keys: deprecated}
lpil/bucket: {command: server /data}
# Bitnami's image, without a command.
ci-10: {}
ci-11: {command: server /buckets, keys: deprecated, mount: /buckets}
