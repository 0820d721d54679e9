# One program as an image, with nothing else in it but the authorities that servers on the internet are trusted by.
# `cargo xtask image` links the programs statically, lays them out by processor, and builds this for each of them:
#
#   target/image/amd64/orders        a program
#   target/image/ca-certificates.crt the authorities, as a distribution has them in /etc/ssl/certs
#
#   docker build --build-arg PROGRAM=orders --tag sagamesh/orders:0.6.0 .
#
# There is no C library beside the program, and none is needed to resolve names: since 2.34 that of GNU reads /etc/hosts and asks the
# servers of /etc/resolv.conf from within a static program. Whoever runs the container writes both files.
#
# PROGRAM is orders, payments, inventory, notifications, sidecar or meshctl; a team's service works the same.
FROM scratch
ARG PROGRAM
ARG TARGETARCH
LABEL org.opencontainers.image.title="${PROGRAM}" \
      org.opencontainers.image.licenses="Apache-2.0"
# BuildKit gives this mode to the folders that it creates as well. Without the execute bit the user could not enter /etc.
COPY --chmod=0555 target/image/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --chmod=0555 target/image/${TARGETARCH}/${PROGRAM} /app
# By number: who checks that it is not root cannot look a name up, and there is no /etc/passwd.
USER 65532:65532
ENTRYPOINT ["/app"]
