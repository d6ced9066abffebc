# Build: docker build -t rusty-boat:local -f docs/deploy/Dockerfile .
# The executable is built here, for the platform of the image.
FROM node:24-trixie-slim AS build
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
# Every flag can be a variable: RUSTY_BOAT_ and its name. [::] is all addresses, of IPv4 too.
# Without a certificate, this server answers only /livez and /readyz (README.md, "Metrics").
ENV RUSTY_BOAT_DATA=/data RUSTY_BOAT_HTTP=[::]:7100
EXPOSE 7101/udp 7100/tcp
# On SIGTERM, the gateways finish their calls, and a leader hands over before it stops.
STOPSIGNAL SIGTERM
ENTRYPOINT ["rusty-boat"]
CMD ["node"]
