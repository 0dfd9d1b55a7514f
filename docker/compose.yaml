# A cluster on one machine, to try it: three storage nodes, two gateways behind one address, Prometheus and Grafana.
#
#     cd docker
#     printf 'CAIRN_CLUSTER_SECRET=%s\nCAIRN_ROOT_ACCESS_KEY=%s\nCAIRN_ROOT_SECRET_KEY=%s\n' \
#         $(openssl rand -hex 32) $(openssl rand -hex 10) $(openssl rand -hex 20) > .env
#     docker compose up -d --build
#
# S3 is at http://127.0.0.1:9000, Prometheus at http://127.0.0.1:9090, Grafana at http://127.0.0.1:3000.
#
# The gateways create the buckets, users and policies of state.toml when they start. CAIRN_STATE_FILE names another file.

x-cairn: &cairn
  image: cairn
  # storage1 builds the image, so the others must not look for it in a registry.
  pull_policy: never
  restart: unless-stopped
  environment: &environment
    CAIRN_CLUSTER_SECRET: ${CAIRN_CLUSTER_SECRET:?}
    CAIRN_ROOT_ACCESS_KEY: ${CAIRN_ROOT_ACCESS_KEY:?}
    CAIRN_ROOT_SECRET_KEY: ${CAIRN_ROOT_SECRET_KEY:?}
    CAIRN_METRICS: 0.0.0.0:9100
    # Only nginx reaches the gateways, from one of Docker's networks.
    CAIRN_TRUSTED_PROXY: 172.16.0.0/12,192.168.0.0/16
    CAIRN_LOG_FORMAT: json

x-storage: &storage
  <<: *cairn
  healthcheck:
    test: ["CMD", "cairn", "health", "http://127.0.0.1:9001/v1/health"]
    interval: 10s
    timeout: 5s

services:
  # Every node has --join, so one that loses its volume joins the others instead of forming a new cluster.
  storage1:
    <<: *storage
    # Only one service builds: Docker can refuse concurrent builds of one tag.
    build:
      context: ..
      dockerfile: docker/Dockerfile
    hostname: storage1
    command: ["storage", "/data", "--rpc", "0.0.0.0:9001", "--advertise", "storage1:9001",
              "--join", "storage1:9001,storage2:9001,storage3:9001", "--bootstrap-expect", "3"]
    volumes: ["storage1:/data"]
  storage2:
    <<: *storage
    hostname: storage2
    command: ["storage", "/data", "--rpc", "0.0.0.0:9001", "--advertise", "storage2:9001",
              "--join", "storage1:9001,storage2:9001,storage3:9001", "--bootstrap-expect", "3"]
    volumes: ["storage2:/data"]
  storage3:
    <<: *storage
    hostname: storage3
    command: ["storage", "/data", "--rpc", "0.0.0.0:9001", "--advertise", "storage3:9001",
              "--join", "storage1:9001,storage2:9001,storage3:9001", "--bootstrap-expect", "3"]
    volumes: ["storage3:/data"]

  gateway1: &gateway
    <<: *cairn
    command: ["gateway", "--listen", "0.0.0.0:9000", "--join", "storage1:9001,storage2:9001,storage3:9001"]
    environment:
      <<: *environment
      CAIRN_APPLY: /etc/cairn/state.toml
      # One line for each `secret_env` of that file.
      APP_SECRET_KEY: ${APP_SECRET_KEY:-}
    volumes: ["${CAIRN_STATE_FILE:-./state.toml}:/etc/cairn/state.toml:ro"]
    # The name under which nginx finds all running gateways.
    networks: {default: {aliases: [gateways]}}
    depends_on: [storage1, storage2, storage3]
  gateway2: *gateway

  s3:
    image: nginx:stable
    restart: unless-stopped
    ports: ["127.0.0.1:9000:9000"]
    volumes: ["./nginx.conf:/etc/nginx/nginx.conf:ro"]
    command:
      - sh
      - -ec
      - |
        dns=$$(sed -n 's/^nameserver  *\([0-9.]*\)$$/\1/p' /etc/resolv.conf | head -n 1)
        sed "s/127.0.0.11/$$dns/" /etc/nginx/nginx.conf >/tmp/nginx.conf
        exec nginx -c /tmp/nginx.conf -g 'daemon off;'
    healthcheck:
      test: ["CMD", "curl", "-fsS", "http://127.0.0.1:9000/_cairn/health/ready"]
      interval: 10s
      timeout: 5s
      start_period: 30s
    depends_on: [gateway1, gateway2]

  prometheus:
    image: prom/prometheus
    restart: unless-stopped
    command: ["--config.file=/etc/prometheus/prometheus.yml"]
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./prometheus.yml:/etc/prometheus/prometheus.yml:ro", "./alerts.yml:/etc/prometheus/alerts.yml:ro"]

  grafana:
    image: grafana/grafana
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
    volumes:
      - ./grafana/datasource.yml:/etc/grafana/provisioning/datasources/cairn.yml:ro
      - ./grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/cairn.yml:ro
      - ./grafana/cairn.json:/var/lib/grafana/dashboards/cairn.json:ro
    depends_on: [prometheus]

volumes:
  storage1:
  storage2:
  storage3:
