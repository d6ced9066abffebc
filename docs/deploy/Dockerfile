# Build: bun run build && docker build -t rusty-boat:local -f docs/deploy/Dockerfile .
FROM debian:13-slim
COPY dist/rusty-boat /usr/local/bin/rusty-boat
RUN useradd --system --uid 10001 --no-create-home rusty-boat \
  && install --directory --mode 0700 --owner rusty-boat /data
USER 10001
VOLUME /data
# Every flag can be a variable: RUSTY_BOAT_ and its name.
ENV RUSTY_BOAT_DATA=/data RUSTY_BOAT_HTTP=0.0.0.0:7100
EXPOSE 7101/udp 7100/tcp
# On SIGTERM, the gateways finish their calls, and a leader hands over before it stops.
STOPSIGNAL SIGTERM
ENTRYPOINT ["rusty-boat"]
CMD ["node"]
