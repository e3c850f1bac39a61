# shellcheck shell=bash
# Runs Python tests side by side, each file in a network with only loopback. Source this file after .ci/lib.sh.

# The tests answer DNS queries themselves. With process ids of its own, everything that a test starts ends with it.
isolated() { # COMMAND...
    unshare --user --map-root-user --net --ipc --pid --kill-child --mount-proc \
        sh -ec 'ip link set lo up; mount --bind "$0" /etc/resolv.conf; "$@"' "$work/resolv.conf" "$@"
}

run_isolated() { # DIRECTORY [NAME[.CLASS[.TEST]]...]
    local name index names=("${@:2}") processes=() failed=()
    [ $# -gt 1 ] || mapfile -t names < <(basename -s .py "$1"/test_*.py | sed 's/^test_//')
    for name in "${names[@]}"; do
        # An empty environment has no proxy, and no setting for nodes.
        isolated env -i PATH="$PATH" HOME="$work" TMPDIR="$work" PYTHONPATH="$PWD/$1:$PWD/tests:$PWD/tests/docs" \
            timeout --foreground 900 python3 -Bu -m unittest --verbose "test_$name" >"$work/$name.log" 2>&1 &
        processes+=($!)
    done
    for index in "${!names[@]}"; do
        wait "${processes[index]}" || failed+=("${names[index]}")
        cat "$work/${names[index]}.log"
    done
    [ "${#failed[@]}" = 0 ] || fail "${failed[*]}"
    say "passed in $SECONDS s: ${names[*]}"
}

work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
echo "nameserver 127.0.0.1" >"$work/resolv.conf"
PATH="$PATH:/usr/sbin:/sbin"
use_debian_package ip iproute2 || fail "install iproute2"
isolated true || skip "cannot create user and network namespaces"
