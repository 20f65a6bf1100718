# An image of the example `service`. Build it in the root of the repository:
#
#     docker build --file examples/service/Dockerfile --tag shop:1 .
FROM rust:1.100-bookworm AS build
# The features of the store that LOCK_URL names, such as `postgres,tls` or `files`.
ARG STORES=redis,tls
WORKDIR /source
COPY . .
RUN cargo build --release --locked --package fencelock --example service \
    --features "tracing,$STORES"

FROM debian:bookworm-slim
# The CA certificates, for a store with TLS.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/target/release/examples/service /usr/local/bin/shop
USER 10001:10001
ENV ADDRESS=0.0.0.0:3000
EXPOSE 3000
# The exec form: a shell would not forward SIGTERM, and the locks would stay for a ttl.
# `docker stop` kills after 10 s, so run the container with `--stop-timeout 45`.
ENTRYPOINT ["/usr/local/bin/shop"]
