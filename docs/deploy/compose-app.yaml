# Adds an application to compose.yaml. See compose.md for the setup steps.
services:
  app:
    build: { context: ../.., dockerfile: docs/deploy/app/Dockerfile }
    restart: unless-stopped
    stop_grace_period: 15s
    environment:
      RUSTY_BOAT_URL: node1:7101,node2:7101,node3:7101
      RUSTY_BOAT_SECRET_FILE: /secrets/secret
    depends_on: { copy-app-key: { condition: service_completed_successfully } }
    volumes: ["app-key:/secrets:ro"]
    ports: ["127.0.0.1:3000:3000"]
  # Copies the key, as copy-secret in compose.yaml does.
  copy-app-key:
    build: { context: ../.., dockerfile: docs/deploy/Dockerfile }
    user: root
    entrypoint: [sh, -c]
    command: ["install --owner 1000 --mode 400 /run/secrets/app /secrets/new && mv /secrets/new /secrets/secret"]
    secrets: [app]
    volumes: ["app-key:/secrets"]

secrets:
  app: { file: ../../app.key }

volumes: { app-key: {} }
