# Three lock nodes for a laptop. They have no password, so only this machine can reach them.
#
#     docker compose up --wait
#     export LOCK_NODES=redis://127.0.0.1:7001,redis://127.0.0.1:7002,redis://127.0.0.1:7003 LOCK_PREFIX=shop:
name: locks

x-node: &node
  image: redis:8.2.11
  command: [redis-server, --appendonly, "yes", --save, "", --maxmemory, 64mb, --maxmemory-policy, noeviction]
  healthcheck:
    test: [CMD, redis-cli, -e, ping]
    interval: 2s
    retries: 15

services:
  lock-1:
    <<: *node
    ports: ["127.0.0.1:7001:6379"]
    volumes: ["lock-1:/data"]
  lock-2:
    <<: *node
    ports: ["127.0.0.1:7002:6379"]
    volumes: ["lock-2:/data"]
  lock-3:
    <<: *node
    ports: ["127.0.0.1:7003:6379"]
    volumes: ["lock-3:/data"]

volumes:
  lock-1:
  lock-2:
  lock-3:
