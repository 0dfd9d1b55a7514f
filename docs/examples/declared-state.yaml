# A Compose service that applies a declared-state file at every start, before it reports ready.
services:
  s3:
    image: cairn
    environment:
      CAIRN_ROOT_ACCESS_KEY: ${CAIRN_ROOT_ACCESS_KEY:?}
      CAIRN_ROOT_SECRET_KEY: ${CAIRN_ROOT_SECRET_KEY:?}
      CAIRN_APPLY: /etc/cairn/state.toml
      # For `secret_env = "APP_SECRET_KEY"` in the file.
      APP_SECRET_KEY: ${APP_SECRET_KEY:?}
    volumes: ["cairn:/data", "./state.toml:/etc/cairn/state.toml:ro"]
volumes:
  cairn:
