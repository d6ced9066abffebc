# Adds the backup to compose.yaml. README.md has the steps.
services:
  backup:
    build: { context: ../.., dockerfile: docs/deploy/Dockerfile }
    # The volume is on the same machine as the nodes. To survive its loss, use s3://BUCKET/PREFIX and add the variables S3_….
    command: [cluster, backup, /data/backups, --follow]
    restart: unless-stopped
    # After SIGTERM, the backup has 10 s to store what it has read.
    stop_grace_period: 20s
    environment:
      RUSTY_BOAT_NODES: node1:7101,node2:7101,node3:7101
      RUSTY_BOAT_SECRET_FILE: /run/secrets/rusty-boat-operator
      RUSTY_BOAT_KEEP: 7d
      RUSTY_BOAT_METRICS: "[::]:7099"
    secrets: [rusty-boat-operator]
    volumes: ["backups:/data"]

secrets:
  rusty-boat-operator: { file: ../../operator-secret }

volumes: { backups: {} }
