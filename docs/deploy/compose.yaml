# Runs three nodes on one machine. See README.md for the setup steps.
x-node: &node
  build: { context: ../.., dockerfile: docs/deploy/Dockerfile }
  # With on-failure, the nodes would not come back after Docker or the machine restarts.
  restart: unless-stopped
  stop_grace_period: 15s
  # The store's quota is derived from this limit. Without it, each node would assume that it has all of the machine's memory.
  mem_limit: 1g
  secrets: [rusty-boat]

x-environment: &environment
  RUSTY_BOAT_LISTEN: "[::]:7101"
  RUSTY_BOAT_PEERS: 1=node1:7101,2=node2:7101,3=node3:7101
  RUSTY_BOAT_SECRET_FILE: /run/secrets/rusty-boat
  RUSTY_BOAT_REPAIR: "true"

services:
  node1:
    <<: *node
    environment: { <<: *environment, RUSTY_BOAT_ID: 1 }
    volumes: ["data1:/data"]
  node2:
    <<: *node
    environment: { <<: *environment, RUSTY_BOAT_ID: 2 }
    volumes: ["data2:/data"]
  node3:
    <<: *node
    environment: { <<: *environment, RUSTY_BOAT_ID: 3 }
    volumes: ["data3:/data"]

secrets:
  rusty-boat: { file: ../../secret }

volumes: { data1: {}, data2: {}, data3: {} }
