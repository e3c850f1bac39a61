# An image of a node, and of the ingress controller, that runs with `--read-only --cap-drop ALL`; see docs/guides/packages.md.
FROM rust:1.100-bookworm AS build
# Profile-guided optimisation needs these, and two cores.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends haproxy nghttp2-client nginx ngtcp2-client openssl python3 wrk \
    && rustup component add llvm-tools
WORKDIR /source
COPY . .
# Cargo would take a changed file for unchanged if it is older than the build in the cache.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target,sharing=locked \
    find . -path ./target -prune -o -type f -exec touch {} + \
    && node="$(node/packaging/optimize --if-possible)" \
    && cargo build --locked --profile dist --package graticule-sim \
    && cargo build --locked --profile dist --package graticule-tui \
    && cargo build --locked --profile dist --package graticule-controller \
    && install -D --strip -t /programs "$node" target/dist/graticule-controller target/dist/graticule-sim target/dist/graticule-tui

FROM debian:bookworm-slim
RUN useradd --uid 10001 --user-group --home-dir /var/lib/graticule --shell /usr/sbin/nologin graticule \
    && install -d -o graticule -g graticule -m 0750 /var/lib/graticule
# Runtimes pass no capability to a user other than root. This copy of setpriv does, if the container has it. On the node's own
# file, the capability would keep it from starting in a container without. With `no_new_privs`, a process cannot regain the
# capability, so the shell that runs first must keep it.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends libcap2-bin \
    && rm -rf /var/lib/apt/lists/* \
    && install -D -t /usr/libexec/graticule /bin/sh /usr/bin/setpriv \
    && setcap cap_net_bind_service=+p /usr/libexec/graticule/sh cap_net_bind_service=+ep /usr/libexec/graticule/setpriv
# With `--build-arg WAF=true`, the image can also run the engine of the web application firewall.
ARG WAF=false
RUN if [ "$WAF" = true ]; then \
        apt-get update \
        && apt-get install --yes --no-install-recommends nginx libjemalloc2 libnginx-mod-http-modsecurity modsecurity-crs \
        && rm -rf /var/lib/apt/lists/*; \
    fi
COPY --from=build /programs/ /usr/bin/
COPY node/packaging/graticule-entrypoint /usr/bin/
COPY node/packaging/debian/copyright /usr/share/doc/graticule/
COPY docs /usr/share/doc/graticule/docs
# Kubernetes can verify runAsNonRoot only for a numeric user.
USER 10001:10001
# The only directory that a node writes to.
VOLUME /var/lib/graticule
EXPOSE 8080/tcp 7400-7464/udp
# A new node may wait a minute for its copy of the history. For another admin address, set GRATICULE_ADMIN.
HEALTHCHECK --interval=10s --timeout=5s --start-period=90s CMD graticule ready || exit 1
ENTRYPOINT ["graticule-entrypoint"]
CMD ["node", "--config", "/etc/graticule/node.toml", "--set", "data=/var/lib/graticule"]
