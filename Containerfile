# Varve's image: one static program, the authorities that it trusts, and a folder for its data.
# It is built on the platform that it is for, or on an emulation of that:
#
#   docker buildx build -f Containerfile --platform linux/amd64,linux/arm64 -t varve:0.1.0 .
#
# `make kubernetes` runs its pods in what the last stage holds (tests/helm/cluster/images.py).
FROM rust:1.95-trixie AS build
WORKDIR /varve
COPY . .
# The flag is for the program alone: procedural macros cannot be linked so.
RUN cargo rustc --release --locked -p varve --bin varve -- -C target-feature=+crt-static \
 && mkdir /empty

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /varve/target/release/varve /usr/local/bin/varve
COPY --from=build --chown=10001:10001 /empty /data
ENV PATH=/usr/local/bin
USER 10001:10001
WORKDIR /data
EXPOSE 9009 9095
ENTRYPOINT ["varve"]
