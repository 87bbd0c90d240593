# The image with the `slimcluster` CLI, for the Jobs that restore or recover a cluster. Use the release of your service.
# Built from the root of the repository: docker build -f examples/kubernetes/Dockerfile -t slimcluster .
FROM rust:1-slim-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked -p slimcluster-cli
FROM debian:bookworm-slim
# A restore from S3 needs the root certificates.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/target/release/slimcluster /usr/local/bin/
ENTRYPOINT ["slimcluster"]
