# The programs of the services: payments and cron, and for operators lockctl.
# Build it in the root of a clone of the whole repository:
#
#     docker build --file deploy/kubernetes/Dockerfile --tag registry.example.com/shop/lock-examples:0.8.0 .
#
# This image is untested. The tests run the same programs without an image.
FROM rust:1.100.1-bookworm AS build
WORKDIR /src
COPY . .
# The image's toolchain as it is, without the components that only developing needs.
ENV RUSTUP_TOOLCHAIN=1.100.1
RUN cargo build --release --locked --package lock-examples --features payments,tls --examples
RUN cargo build --release --locked --package lockctl

# The `preStop` hook needs `sleep`, so a distroless image does not work.
FROM debian:bookworm-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build \
    /src/target/release/examples/payments \
    /src/target/release/examples/cron \
    /src/target/release/lockctl \
    /usr/local/bin/
USER 65532:65532
CMD ["payments"]
