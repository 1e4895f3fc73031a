# A cluster that replaces one Redis, in one container: docs/operate/one-machine.md.
name: grapevine

services:
  redis:
    image: ${GRAPEVINE_IMAGE:-grapevine:0.14.0}
    pull_policy: never  # `make image` builds it; no registry has it
    command: [grapevine, up, --drop-in, --set, bind=0.0.0.0]
    ports: ["127.0.0.1:${GRAPEVINE_PORT:-6379}:6379"]  # there is no password
    volumes: ["data:/data"]
    healthcheck:
      test: [CMD, redis-cli, -e, exists, health]  # unlike PING, it needs an answer from a node
      interval: 2s
      timeout: 10s
      start_period: 10m  # for loading the data
    restart: unless-stopped
    stop_grace_period: 10m  # the nodes save their data first
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  data:
