# Build: docker build -t rusty-boat:local -f docs/deploy/Dockerfile .
# This stage builds the executable for the image's platform.
FROM node:26-trixie-slim AS build
WORKDIR /source
COPY package.json package-lock.json .npmrc ./
RUN npm ci --ignore-scripts && npm rebuild bun
COPY tsconfig.json bunfig.toml ./
COPY scripts scripts
COPY src src
RUN npm run build

FROM debian:13-slim
COPY --from=build /source/dist/rusty-boat /usr/local/bin/rusty-boat
RUN useradd --system --uid 10001 --no-create-home rusty-boat \
  && install --directory --mode 0700 --owner rusty-boat /data
USER 10001
VOLUME /data
# A node's settings can be set as environment variables, RUSTY_BOAT_<FLAG>. [::] means all IPv4 and IPv6 addresses.
# Without a certificate, the HTTP server serves only /livez and /readyz (see docker.md).
ENV RUSTY_BOAT_DATA=/data RUSTY_BOAT_HTTP=[::]:7100
EXPOSE 7101/udp 7100/tcp
# SIGTERM starts a graceful shutdown: the gateways finish their requests, and a leader transfers leadership.
STOPSIGNAL SIGTERM
ENTRYPOINT ["rusty-boat"]
CMD ["node"]
