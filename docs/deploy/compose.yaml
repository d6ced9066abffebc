# Runs three nodes on one machine. See compose.md for the setup steps.
x-node: &node
  build: { context: ../.., dockerfile: docs/deploy/Dockerfile }
  # With on-failure, the nodes would not come back after Docker or the machine restarts.
  restart: unless-stopped
  stop_grace_period: 15s
  # The store's quota is derived from this limit. Without it, each node would assume that it has all of the machine's memory.
  mem_limit: 1g
  depends_on: { copy-secret: { condition: service_completed_successfully } }

x-environment: &environment
  RUSTY_BOAT_LISTEN: "[::]:7101"
  RUSTY_BOAT_PEERS: 1=node1:7101,2=node2:7101,3=node3:7101
  RUSTY_BOAT_SECRET_FILE: /secrets/secret
  RUSTY_BOAT_REPAIR: "true"

services:
  node1:
    <<: *node
    environment: { <<: *environment, RUSTY_BOAT_ID: 1 }
    volumes: ["data1:/data", "secret:/secrets:ro"]
  node2:
    <<: *node
    environment: { <<: *environment, RUSTY_BOAT_ID: 2 }
    volumes: ["data2:/data", "secret:/secrets:ro"]
  node3:
    <<: *node
    environment: { <<: *environment, RUSTY_BOAT_ID: 3 }
    volumes: ["data3:/data", "secret:/secrets:ro"]
  # Gives the image's user a private copy of the secret, because a mounted file's owner and mode depend on the host.
  copy-secret:
    build: { context: ../.., dockerfile: docs/deploy/Dockerfile }
    user: root
    entrypoint: [sh, -c]
    command: ["install --owner 10001 --mode 400 /run/secrets/rusty-boat /secrets/new && mv /secrets/new /secrets/secret"]
    secrets: [rusty-boat]
    volumes: ["secret:/secrets"]

secrets:
  rusty-boat: { file: ../../secret }

volumes: { data1: {}, data2: {}, data3: {}, secret: {} }
