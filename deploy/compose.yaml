# Two Tessera nodes that share a PostgreSQL database, behind a proxy that fails over between them.
#
#   export POSTGRES_PASSWORD=$(openssl rand -hex 24) TESSERA_EDGE_SECRET=$(openssl rand -hex 24)
#   docker compose -f deploy/compose.yaml up --build --detach
#   docker compose -f deploy/compose.yaml exec node-1 tessera keys issue --name me --scope admin
#   curl -s localhost:8787/v1/health -H "authorization: Bearer $KEY"     # KEY is the key printed above
#
# The proxy listens on loopback only, without TLS. To expose it, edit deploy/Caddyfile: replace
# `:{$TESSERA_PROXY_PORT}` with a host name and remove `auto_https off`, so that Caddy obtains a certificate.
# Then publish port 443 instead, and set TESSERA_PUBLIC_STATUS=off, or anyone can see your queues' names and counts.
name: tessera

x-node: &node
  image: tessera
  environment:
    TESSERA_STORE: postgresql://tessera@postgres/tessera
    PGPASSWORD: ${POSTGRES_PASSWORD:?set it, and keep it}
    TESSERA_HOST: 0.0.0.0
    TESSERA_EDGE_SECRET: ${TESSERA_EDGE_SECRET:?set it, and keep it}
    TESSERA_PUBLIC_STATUS: ${TESSERA_PUBLIC_STATUS:-on}
    TESSERA_LOG: json
  depends_on:
    postgres:
      condition: service_healthy
  restart: unless-stopped
  healthcheck:
    test: [CMD, python, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8787/readyz', timeout=2)"]
    interval: 5s
    timeout: 5s
    start_period: 30s
  stop_grace_period: 40s
  init: true
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  postgres:
    image: postgres:18
    environment:
      POSTGRES_USER: tessera
      POSTGRES_DB: tessera
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?set it, and keep it}
      POSTGRES_INITDB_ARGS: --data-checksums --locale=C.UTF-8
    # For the server settings that a store needs, see docs/reference/limits.md.
    command: [postgres, -c, shared_buffers=512MB, -c, max_wal_size=4GB, -c, wal_compression=on]
    volumes: [data:/var/lib/postgresql]
    shm_size: 256mb
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=tessera, --dbname=tessera]
      interval: 2s
      timeout: 2s
      retries: 60
    restart: unless-stopped
    stop_grace_period: 60s

  # Only one service builds the image, because concurrent builds with the same tag conflict.
  node-1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
  node-2:
    <<: *node
    pull_policy: never

  # Runs the app in $APP_DIR/pipeline.py. Start it with `--profile worker`.
  # If the app has dependencies, build your own image from this one.
  worker:
    <<: *node
    profiles: [worker]
    pull_policy: never
    command: [tessera, work, "pipeline:app", --processes, "2", --grace, "60"]
    working_dir: /app
    volumes: ["${APP_DIR:-./app}:/app:ro"]
    environment:
      TESSERA_STORE: postgresql://tessera@postgres/tessera
      PGPASSWORD: ${POSTGRES_PASSWORD:?set it, and keep it}
      TESSERA_LOG: json
      TESSERA_METRICS_PORT: "9465"
    healthcheck:
      test: [CMD, python, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:9465/healthz', timeout=2)"]
      interval: 10s
      timeout: 5s
      start_period: 30s
    stop_grace_period: 90s

  proxy:
    image: caddy:2
    environment:
      TESSERA_EDGE_SECRET: ${TESSERA_EDGE_SECRET:?set it, and keep it}
      TESSERA_NODES: node-1:8787 node-2:8787
    volumes: ["./Caddyfile:/etc/caddy/Caddyfile:ro"]
    ports: ["127.0.0.1:8787:8787"]
    depends_on: [node-1, node-2]
    healthcheck:
      test: [CMD, wget, --quiet, --output-document=-, "http://127.0.0.1:8787/healthz"]
      interval: 5s
      timeout: 5s
    restart: unless-stopped

volumes:
  data:
