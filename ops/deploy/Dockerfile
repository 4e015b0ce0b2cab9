# A minimal node image: twind, twinctl, the C library that they are linked against, and the public CA certificates.
#
#   docker build -f ops/deploy/Dockerfile -t twinmesh .
#   docker run -p 8080:8080 -p 8443:8443/udp -p 8443:8443 -v twinmesh:/data --name twinmesh twinmesh
#   docker exec twinmesh twinctl doctor
#
# With podman or buildah, add `--format docker`: the OCI format has no HEALTHCHECK.
ARG BUILDER=rust:1.100-slim-bookworm
FROM $BUILDER AS build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/target \
    cargo build --release --locked --target-dir /target --no-default-features -p twind -p twinctl \
    && ops/deploy/image-root /image /target/release/twind /target/release/twinctl \
    && ops/deploy/notices twind twinctl >/image/usr/share/doc/twinmesh/third-party-notices \
    && mv /image/data /data

FROM scratch
COPY --from=build /image/ /
# A new volume inherits this directory's owner. UID 65532 is an unprivileged user with no account on the host.
# The directory is not part of /image, because COPY keeps the owner of a directory that exists already.
COPY --from=build --chown=65532:65532 /data /data
USER 65532:65532
ENV PATH=/usr/bin \
    TWIND_DATA_DIR=/data \
    TWIND_HTTP=0.0.0.0:8080 \
    TWIND_QUIC=0.0.0.0:8443 \
    TWIND_LOG_FORMAT=json \
    TWINMESH_URL=https://127.0.0.1:8080 \
    TWINMESH_TOKEN_FILE=/data/admin.token \
    TWINMESH_CA=/data/ca.pem
# Port 9443 is for traffic between nodes, if TWIND_PEER is set: see compose-cluster.yml.
EXPOSE 8080/tcp 8443/udp 8443/tcp 9443/udp
VOLUME /data
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=6s --start-period=30s --retries=3 CMD ["/usr/bin/twind", "health"]
ENTRYPOINT ["/usr/bin/twind"]
CMD ["serve"]
