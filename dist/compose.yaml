# Three nodes for development, without TLS or passwords: docker compose -f dist/compose.yaml up
# After the first start, found the cluster: docker compose -f dist/compose.yaml run --rm init
# Clients connect to 127.0.0.1:7101, 7102 or 7103, and browsers to http://127.0.0.1:7301/.
# The Sentinels are at ports 7401 to 7403. They name the mapped addresses, so other containers use q1:7101 instead.
name: quorate

x-node: &node
  build: {context: .., dockerfile: dist/Dockerfile}
  restart: unless-stopped
  environment:
    QUORATE_CLUSTER_NAME: compose
    QUORATE_CLUSTER: 1=q1:7201/127.0.0.1:7101,2=q2:7201/127.0.0.1:7102,3=q3:7201/127.0.0.1:7103
    QUORATE_DATA_DIR: /data/node
    QUORATE_LISTEN_CLIENT: 0.0.0.0:7101
    QUORATE_LISTEN_PEER: 0.0.0.0:7201
    QUORATE_LISTEN_HTTP: 0.0.0.0:7301
    QUORATE_LISTEN_SENTINEL: 0.0.0.0:7401
    # For libraries in cluster mode: cluster.
    QUORATE_REDIS_MODE: standalone
    QUORATE_INSECURE: "yes"
    # Virtual machines stand still now and then.
    QUORATE_ELECTION_TIMEOUT_MS: "1000"
  healthcheck:
    test: [CMD, quorate, health, --connect=127.0.0.1:7101]
    interval: 5s

services:
  q1:
    <<: *node
    command: [serve, --id=1, --announce-sentinel=7401]
    ports: ["127.0.0.1:7101:7101", "127.0.0.1:7301:7301", "127.0.0.1:7401:7401"]
    volumes: ["q1:/data"]
  q2:
    <<: *node
    command: [serve, --id=2, --announce-sentinel=7402]
    ports: ["127.0.0.1:7102:7101", "127.0.0.1:7302:7301", "127.0.0.1:7402:7401"]
    volumes: ["q2:/data"]
  q3:
    <<: *node
    command: [serve, --id=3, --announce-sentinel=7403]
    ports: ["127.0.0.1:7103:7101", "127.0.0.1:7303:7301", "127.0.0.1:7403:7401"]
    volumes: ["q3:/data"]
  # `up` leaves this out, so that lost volumes give no empty cluster.
  init:
    profiles: [init]
    build: {context: .., dockerfile: dist/Dockerfile}
    command: [init, "--connect=q1:7101"]
    depends_on: [q1, q2, q3]

volumes: {q1: {}, q2: {}, q3: {}}
