# shellcheck shell=bash
# Installs the engine of the web application firewall. Source this file after .ci/lib.sh.

use_waf_engine() {
    local package
    for package in nginx libjemalloc2 libnginx-mod-http-modsecurity modsecurity-crs; do
        [ "$(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] ||
            use_debian_package "$package" || return
    done
}
