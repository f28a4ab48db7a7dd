# From the repository's root: docker build -f cluster/deploy/Dockerfile -t agora:0.1.0 .
FROM rust:1.95.0-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --locked --profile dist -p agora

FROM debian:bookworm-slim
# For Compose's health checks and the chart's rollouts.
RUN apt-get update && apt-get install -y --no-install-recommends curl jq && rm -rf /var/lib/apt/lists/*
# A new volume inherits the owner of its mount point.
RUN install -d -o 10001 -g 10001 /var/lib/agora /etc/agora/tls
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /src/target/dist/agora /usr/local/bin/
USER 10001:10001
WORKDIR /var/lib/agora
ENTRYPOINT ["agora"]
