# Cairn as the S3 server of a test suite. Build the image `cairn` first, as docs/guide/install.md describes.
# `docker compose run --rm tests` runs your tests once Cairn is ready.
# `docker compose exec s3 cairn fault add ...` adds a fault rule.
services:
  s3:
    image: cairn
    pull_policy: never
    command: server --ephemeral --listen 0.0.0.0:9000 --allow-faults
    environment:
      CAIRN_ROOT_ACCESS_KEY: test-access-key
      CAIRN_ROOT_SECRET_KEY: test-secret-key
    healthcheck:
      test: ["CMD", "cairn", "health", "http://127.0.0.1:9000/_cairn/health/ready"]
      interval: 1s
      retries: 30

  tests:
    build: .
    depends_on:
      s3:
        condition: service_healthy
    environment:
      AWS_ENDPOINT_URL: http://s3:9000
      AWS_ACCESS_KEY_ID: test-access-key
      AWS_SECRET_ACCESS_KEY: test-secret-key
      AWS_DEFAULT_REGION: us-east-1
