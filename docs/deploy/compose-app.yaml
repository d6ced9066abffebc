# Adds an application to compose.yaml. See README.md for the setup steps.
services:
  app:
    build: { context: ../.., dockerfile: docs/deploy/app/Dockerfile }
    restart: unless-stopped
    stop_grace_period: 15s
    environment:
      RUSTY_BOAT_URL: node1:7101,node2:7101,node3:7101
      RUSTY_BOAT_SECRET_FILE: /run/secrets/app
    secrets: [app]
    ports: ["127.0.0.1:3000:3000"]

secrets:
  app: { file: ../../app.key }
