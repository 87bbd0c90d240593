# Built from the root of the repository: docker build -f examples/counter/Dockerfile -t counter .
# The image has only the program and the root certificates. `.ci/image` tests it.
FROM rust:1-slim AS build
WORKDIR /source
COPY . .
RUN rustup target add $(uname -m)-unknown-linux-musl
# QUIC and the allocator have some C.
RUN apt-get update && apt-get install -y --no-install-recommends musl-tools
RUN TARGET_CC=musl-gcc cargo build --release --locked -p counter --target $(uname -m)-unknown-linux-musl
FROM scratch
# `counter` makes no backups, but a program that sends them to S3 needs these certificates.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/target/*-linux-musl/release/counter /counter
ENV SLIMCLUSTER_BIND=0.0.0.0 SLIMCLUSTER_HTTP=0.0.0.0:8081 SLIMCLUSTER_DATA=/data
VOLUME /data
ENTRYPOINT ["/counter"]
