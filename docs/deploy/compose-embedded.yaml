# Runs an application with an embedded node. See compose.md for the setup steps.
name: embedded
services:
  app:
    build: { context: ../.., dockerfile: docs/deploy/app/Dockerfile }
    restart: unless-stopped
    stop_grace_period: 15s
    # The node gets a quarter of this limit, which determines the store's quota.
    mem_limit: 1g
    environment: { DATA: /data }
    volumes: ["data:/data"]
    ports: ["127.0.0.1:3001:3000"]

volumes: { data: {} }
