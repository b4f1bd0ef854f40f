# One server, with the buckets and keys of store.yaml. docs/guides/apply.md is the guide.
name: haystore

services:
  haystore:
    # `make image` builds it.
    image: haystore
    pull_policy: never
    command: [server, --dir=/data, "--http=0.0.0.0:8080", "--s3=0.0.0.0:8333", --allow-plain-http]
    # Both ports are plain HTTP, so they are published only on loopback.
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:8333:8333"]
    volumes: ["data:/data"]
    read_only: true
    restart: unless-stopped
    # Requests in flight get 30 seconds, and a last off-site point 20.
    stop_grace_period: 60s

  # An application waits for its bucket with `depends_on: {apply: {condition: service_completed_successfully}}`.
  apply:
    image: haystore
    pull_policy: never
    depends_on: [haystore]
    entrypoint: [sh, -c, 'hay wait --timeout=10m && exec hay "$$@"', sh]
    command: [apply, /store.yaml]
    environment:
      HAY_SERVER: http://haystore:8080
      # The server writes the administrator's token here at its first start.
      HAY_CREDENTIALS: /data/credentials.toml
      LOKI_SECRET: ${LOKI_SECRET:?set it in .env}
      SHOP_SECRET: ${SHOP_SECRET:?set it in .env}
      VELERO_SECRET: ${VELERO_SECRET:?set it in .env}
    volumes: ["data:/data:ro", "./store.yaml:/store.yaml:ro,z"]
    read_only: true

volumes:
  data:
