# Adds a backup service to compose.yaml. See backup.md for the setup steps.
services:
  backup:
    build: { context: ../.., dockerfile: docs/deploy/Dockerfile }
    # The backup volume is on the same machine as the nodes. To survive the loss of that machine,
    # use s3://BUCKET/PREFIX as the target and add the S3_* environment variables.
    command: [cluster, backup, /data/backups, --follow]
    restart: unless-stopped
    # After SIGTERM, the backup takes up to 10 s to save the changes that it has already read.
    stop_grace_period: 20s
    environment:
      RUSTY_BOAT_NODES: node1:7101,node2:7101,node3:7101
      RUSTY_BOAT_SECRET_FILE: /secrets/secret
      RUSTY_BOAT_KEEP: 7d
      RUSTY_BOAT_METRICS: "[::]:7099"
      # The AWS CLI caches a role's credentials in the home folder, so that folder must be writable.
      HOME: /var/tmp
      # To encrypt the backup, uncomment this line and export the variable. See backup.md.
      # RUSTY_BOAT_BACKUP_KEY: ${RUSTY_BOAT_BACKUP_KEY:?}
    depends_on: { copy-operator-key: { condition: service_completed_successfully } }
    volumes: ["backups:/data", "operator-key:/secrets:ro"]
  # Copies the key, as copy-secret in compose.yaml does.
  copy-operator-key:
    build: { context: ../.., dockerfile: docs/deploy/Dockerfile }
    user: root
    entrypoint: [sh, -c]
    command: ["install --owner 10001 --mode 400 /run/secrets/rusty-boat-operator /secrets/new && mv /secrets/new /secrets/secret"]
    secrets: [rusty-boat-operator]
    volumes: ["operator-key:/secrets"]

secrets:
  rusty-boat-operator: { file: ../../operator-secret }

volumes: { backups: {}, operator-key: {} }
