# Three nodes that find each other by name, and all serve PostgreSQL at postgres:5432.
# First make the secret that they share, and the password of the user postgres, once:
#   printf 'OURO_SECRET=%s\nOURO_POSTGRES_PASSWORD=%s\n' $(openssl rand -hex 32) $(openssl rand -hex 16) > ouro.env
# To restart, take one node at a time, after `ouro ok-to-stop --wait`: see docs/operations/deploying.md.
name: ouro

# Further variables, such as those for TLS and for backups to s3://.
x-options: &options
  - {path: ../options.env, required: false}
x-tls: &tls ../tls:/etc/ourodb/tls:ro

x-node: &node
  image: ourodb
  # A node exits with 0 when its host shuts down, and on-failure would leave it stopped.
  restart: unless-stopped
  env_file: *options
  stop_grace_period: 60s
  environment:
    OURO_JOIN: ouro-0,ouro-1,ouro-2
    OURO_BOOTSTRAP: "on"
    OURO_REJOIN: "on"
    OURO_AUTH: password
    OURO_SECRET: ${OURO_SECRET:?put it into ouro.env}
    OURO_POSTGRES: "5432"
    OURO_POSTGRES_PASSWORD: ${OURO_POSTGRES_PASSWORD:?put it into ouro.env}

services:
  ouro-0:
    <<: *node
    hostname: ouro-0
    volumes: ["data-0:/var/lib/ourodb", "backups:/mnt/backups", *tls]
  ouro-1:
    <<: *node
    hostname: ouro-1
    volumes: ["data-1:/var/lib/ourodb", "backups:/mnt/backups", *tls]
  ouro-2:
    <<: *node
    hostname: ouro-2
    volumes: ["data-2:/var/lib/ourodb", "backups:/mnt/backups", *tls]
  # Turns continuous backup on, and ends. It fails until the nodes are ready, and leaves your own schedule alone.
  # The volume is on this host, so name a bucket instead, and put its credentials into options.env.
  backup:
    image: ourodb
    restart: on-failure
    command: [ouro, backup, "file:///mnt/backups", --every=1h, --keep=7d, --continuous, --unless-scheduled, "--admin=ouro-0:7070"]
    healthcheck: {disable: true}
    env_file: *options
    volumes: ["backups:/mnt/backups", *tls]
    environment:
      OURO_SECRET: ${OURO_SECRET:?put it into ouro.env}
  # Only for commands, as in `docker compose run --rm servers ouro status --admin ouro-0`.
  servers:
    image: ourodb
    profiles: [commands]
    command: [ouro, servers, --admin, "ouro-0:7070"]
    healthcheck: {disable: true}
    env_file: *options
    volumes: [*tls]
    environment:
      OURO_SECRET: ${OURO_SECRET:?put it into ouro.env}
  postgres:
    image: haproxy:lts
    restart: unless-stopped
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]

volumes:
  data-0:
  data-1:
  data-2:
  backups:
