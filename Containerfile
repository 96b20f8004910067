# Builds the same image as `./justw image` with a container engine: podman build --tag farview .
#
# For several architectures: podman build --platform linux/amd64,linux/arm64 --manifest farview .
FROM docker.io/library/node:26-bookworm AS ui
WORKDIR /ui
COPY services/query/ui .
RUN npm ci && npm run build

FROM docker.io/library/rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
COPY --from=ui /ui/dist services/query/ui/dist
RUN cargo rustc --profile dist -p farview --bin farview -- -C target-feature=+crt-static
RUN integration/tools/sbom /source/target/sbom.json
RUN echo 'nobody:x:65534:65534:nobody:/nonexistent:/usr/sbin/nologin' > /source/target/passwd

FROM scratch
ARG VERSION=0.2.0
ARG REVISION=
LABEL org.opencontainers.image.title=farview \
      org.opencontainers.image.description="Highly available Prometheus with unlimited retention and one global view" \
      org.opencontainers.image.version=$VERSION \
      org.opencontainers.image.revision=$REVISION \
      org.opencontainers.image.licenses=Apache-2.0
COPY --from=build /source/target/dist/farview /usr/bin/farview
COPY --from=build /source/target/sbom.json /usr/share/doc/farview/sbom.json
COPY --from=build /source/target/passwd /etc/passwd
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
ENV SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
USER 65534:65534
WORKDIR /
EXPOSE 10901/tcp 10902/tcp
ENTRYPOINT ["/usr/bin/farview"]
