# A static lockctl, which an init container can copy into another container. docs/reference/lockctl.md says which images can run it.
# Build it in the root of a clone of the whole repository:
#
#     docker build --file deploy/kubernetes/lockctl/Dockerfile --tag registry.example.com/shop/lockctl:0.8.0 .
FROM rust:1.100.1-bookworm AS build
WORKDIR /src
COPY . .
ENV RUSTUP_TOOLCHAIN=1.100.1 RUSTFLAGS='-C target-feature=+crt-static'
# With --target, RUSTFLAGS does not apply to procedural macros, which cannot be static.
RUN target=$(rustc --print host-tuple) \
    && cargo build --release --locked --package lockctl --target "$target" \
    && cp "target/$target/release/lockctl" /lockctl

# The manifests use sh, cp and sleep.
FROM busybox:1.37.0
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /lockctl /usr/local/bin/
USER 65532:65532
ENTRYPOINT ["lockctl"]
