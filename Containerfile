# The Varve image contains a static binary, CA certificates and a data directory. It is built
# natively for each target platform, or under emulation:
#
#   docker buildx build -f Containerfile --platform linux/amd64,linux/arm64 -t varve:0.3.0 .
#
# The last stage is the only definition of the image. `make dist` combines it with cross-compiled
# binaries (release/archive/build-stage), and `make kubernetes` runs its pods with the contents of
# that stage (tests/helm/cluster/images.py).
FROM rust:1.100-trixie AS build
WORKDIR /varve
COPY . .
# Pass the flag only to the binary, because procedural macros cannot be linked statically. The
# binary keeps its symbol names. Only `make dist` saves the line tables.
RUN cargo rustc --profile dist --locked -p varve --bin varve -- -C target-feature=+crt-static \
 && objcopy --strip-debug target/dist/varve \
 && mkdir /empty /licenses \
 && cp LICENSE /licenses

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /varve/target/dist/varve /usr/local/bin/varve
COPY --from=build /licenses /licenses
COPY --from=build --chown=10001:10001 /empty /data
ENV PATH=/usr/local/bin
USER 10001:10001
WORKDIR /data
EXPOSE 9009 9095
ENTRYPOINT ["varve"]
