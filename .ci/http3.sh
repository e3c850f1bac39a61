# shellcheck shell=bash disable=SC2154 # lib.sh sets the variables.
# Installs the clients of HTTP/3 for Python. Source this file after .ci/lib.sh.

use_http3_clients() { # puts their Python first in PATH
    local prefix
    prefix="$tools/http3-$(sha256sum <tests/http3/requirements.txt | cut -c 1-12)"
    one_at_a_time install_http3_clients "$prefix" && PATH="$prefix/bin:$PATH"
}

install_http3_clients() { # DIRECTORY
    [ -e "$1/installed" ] && return
    python3 -m venv --clear "$1" && quietly "$1/bin/pip" install --requirement tests/http3/requirements.txt && touch "$1/installed"
}
