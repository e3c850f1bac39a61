# shellcheck shell=bash
# The definitions and the conformance suite of the Gateway API. Source this file after .ci/lib.sh.

gateway_api=sigs.k8s.io/gateway-api gateway_api_version=v1.6.3
gateway_api_tools="$tools/gateway-api-$gateway_api_version"

use_gateway_definitions() {
    [ -d "$gateway_api_tools/crds" ] && return
    mkdir -p "$gateway_api_tools" && quietly go mod download "$gateway_api@$gateway_api_version" &&
        cp -rT --no-preserve=mode "$(go env GOMODCACHE)/$gateway_api@$gateway_api_version/config/crd/standard" "$gateway_api_tools/new" &&
        mv "$gateway_api_tools/new" "$gateway_api_tools/crds"
}

# Builds `suite` and its backend `echo`, which takes about five minutes of CPU time.
use_conformance_suite() (
    [ -e "$gateway_api_tools/echo" ] && return
    cd "$gateway_api_tools" && echo "module conformance" >go.mod || return
    export GOFLAGS=-mod=mod
    # The suite's module names a version of its parent that does not exist.
    go mod edit -require="$gateway_api/conformance@$gateway_api_version" -replace="$gateway_api=$gateway_api@$gateway_api_version" &&
        unoptimised_go test -c -vet=off -o suite "$gateway_api/conformance" &&
        unoptimised_go build -o echo "$gateway_api/conformance/echo-basic"
)

# Runs Python with the modules of tests/suites/controller, in the surroundings of tests/suites/discovery/run.
controller_python() { # ARGUMENT...
    tests/suites/discovery/run --exec env GATEWAY_API="$gateway_api_tools" \
        PYTHONPATH="$PWD/tests/suites/controller:$PWD/tests/suites/discovery:$PWD/tests:$PWD/tests/suites/docs" python3 -u "$@"
}
