# The image of the two example applications. See ../compose.md for the setup steps.
FROM node:26-trixie-slim
WORKDIR /app
COPY rusty-boat-*.tgz ./
# A new volume takes the owner of the folder on which it is mounted.
RUN npm install ./rusty-boat-*.tgz && install --directory --mode 0700 --owner node /data
COPY docs/deploy/app/server.mjs ./
USER node
# Start Node.js directly, so that it receives SIGTERM.
CMD ["node", "server.mjs"]
